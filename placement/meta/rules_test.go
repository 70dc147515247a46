package meta

import (
	"bytes"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metatest"
)

func TestRulesAreRefused(t *testing.T) {
	d := active(t)
	d.Must(t, SetRule(kv.Rule{Name: "m", Prefix: []byte("m"), Copies: 4}))
	p := []byte("p")
	for _, r := range []kv.Rule{
		{Name: "A", Prefix: p}, {Name: "a"}, {Name: "a", Prefix: p, Copies: 8}, {Name: "a", Prefix: p, Zones: []string{"x", "x"}},
		{Name: "a", Prefix: p, Zones: []string{"x"}, LeaderZones: []string{"y"}},
	} {
		d.Refused(t, kv.CodeInvalid, SetRule(r))
	}
	for _, r := range []kv.Rule{
		{Name: "a", Prefix: []byte("m")}, {Name: "a", Prefix: p, Copies: 5}, {Name: "a", Prefix: p, LeaderZones: []string{"x"}},
	} {
		d.Refused(t, kv.CodeConflict, SetRule(r))
	}
	d.Refused(t, kv.CodeConflict, metatest.Merge(2, 3))
	d.Must(t, DeleteRule("m"))
	d.Refused(t, kv.CodeNotFound, DeleteRule("m"))
	d.Must(t, metatest.Merge(2, 3))
}

func TestImageWithRulesIsPinned(t *testing.T) {
	d := newDriver()
	node := metatest.Node(1)
	node.Zone = "eu"
	found := metatest.Found("c", 1, node)
	found.GetFoundCluster().EntryFormat = uint32(kv.Level3)
	d.Must(t, found)
	for name, prefix := range []string{"ab", "a", "b\xff"} {
		d.Must(t, SetRule(kv.Rule{Name: string(rune('0' + name)), Prefix: []byte(prefix), LeaderZones: []string{"eu"}, Zones: []string{"eu"}, Copies: 1}))
	}
	v := d.M.current.Load()
	data, err := v.encode()
	if err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "image-rules", int(v.format()), data)
	if v, err = decodeImage(bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{"": "", "a": "1", "ab": "0", "ab\xff": "0", "ac": "1", "b": "", "b\xff\xff": "2", "c": ""} {
		if got := v.state.PlacementAt([]byte(key)).GetName(); got != want {
			t.Errorf("key %q has rule %q, want %q", key, got, want)
		}
	}
}
