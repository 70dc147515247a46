package sim

import (
	"strings"
	"testing"
)

// TestCrossingCheck: the checker accepts histories that have an order, and names what is wrong with
// others.
func TestCrossingCheck(t *testing.T) {
	saw := func(key, writer string, version uint64) sighting { return sighting{key, writer, version} }
	write := func(name string, call, ret int64, version uint64, keys string, seen ...sighting) *crossing {
		return &crossing{name: name, writes: strings.Fields(keys), seen: seen, version: version, call: call, ret: ret}
	}
	read := func(name string, call, ret int64, seen ...sighting) *crossing {
		return &crossing{name: name, seen: seen, call: call, ret: ret}
	}
	inDoubt := func(x *crossing, denied bool) *crossing { x.outcome, x.denied = unknown, denied; return x }
	for name, test := range map[string]struct {
		list []*crossing
		want string
	}{
		"in order": {[]*crossing{
			write("w1", 1, 2, 10, "a b", saw("a", "", 0), saw("b", "", 0)),
			write("w2", 3, 6, 20, "b", saw("b", "w1", 10)),
			read("r1", 4, 7, saw("a", "w1", 10), saw("b", "w2", 20)),
			read("r2", 4, 5, saw("a", "w1", 10), saw("b", "w1", 10)),
		}, ""},
		"unknown, but applied": {[]*crossing{
			inDoubt(write("w1", 1, 2, 0, "a b"), false),
			inDoubt(write("w2", 1, 2, 0, "a b"), false),
			read("r1", 3, 4, saw("a", "w1", 10), saw("b", "w1", 10)),
		}, ""},
		"torn": {[]*crossing{
			write("w1", 1, 2, 10, "a b", saw("a", "", 0), saw("b", "", 0)),
			write("w2", 3, 6, 20, "a b", saw("a", "w1", 10), saw("b", "w1", 10)),
			read("r1", 4, 7, saw("a", "w2", 20), saw("b", "w1", 10)),
		}, "no order"},
		"stale": {[]*crossing{
			write("w1", 1, 2, 10, "a", saw("a", "", 0)),
			read("r1", 3, 4, saw("a", "", 0)),
		}, "no order"},
		"lost update": {[]*crossing{
			write("w1", 1, 5, 10, "a", saw("a", "", 0)),
			write("w2", 1, 5, 20, "a", saw("a", "", 0)),
		}, "had not seen"},
		"write skew": {[]*crossing{
			write("w1", 1, 5, 10, "a", saw("a", "", 0), saw("b", "", 0)),
			write("w2", 1, 5, 20, "b", saw("a", "", 0), saw("b", "", 0)),
		}, "no order"},
		"long fork": {[]*crossing{
			write("w1", 1, 9, 10, "a", saw("a", "", 0)),
			write("w2", 1, 9, 20, "b", saw("b", "", 0)),
			read("r1", 1, 9, saw("a", "w1", 10), saw("b", "", 0)),
			read("r2", 1, 9, saw("a", "", 0), saw("b", "w2", 20)),
		}, "no order"},
		"denied": {[]*crossing{
			inDoubt(write("w1", 1, 2, 0, "a"), true),
			read("r1", 3, 4, saw("a", "w1", 10)),
		}, "no effect"},
		"half of a transaction": {[]*crossing{
			inDoubt(write("w1", 1, 9, 0, "a b"), false),
			write("w2", 3, 4, 20, "b", saw("b", "", 0)),
			read("r1", 5, 6, saw("a", "w1", 10), saw("b", "w2", 20)),
		}, "had not seen"},
	} {
		wrong := checkCrossings(test.list)
		if test.want == "" && len(wrong) > 0 || test.want != "" && (len(wrong) == 0 || !strings.Contains(wrong[0], test.want)) {
			t.Errorf("%s: got %q, want %q", name, wrong, test.want)
		}
	}
}
