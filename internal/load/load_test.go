package load

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const shard = 7

var everything = []kv.Span{{}}

// rig is a Meter that has run for a Window, with a clock that the test moves.
type rig struct {
	*Meter
	now time.Time
}

func newRig() *rig {
	r := &rig{}
	r.Meter = NewMeter(func() time.Time { return r.now })
	r.now = r.now.Add(Window)
	return r
}

func (r *rig) get(key string, value []byte) {
	r.Read(shard, &kvpb.ReadRequest{Gets: [][]byte{[]byte(key)}},
		&kvpb.ReadResponse{Status: kvpb.Status_STATUS_OK, Gets: []*kvpb.GetResult{{Item: &kvpb.Item{Value: value}}}})
}

func (r *rig) apply(c *kvpb.Command, result *kvpb.Result) {
	command, _ := proto.Marshal(c)
	answer, _ := proto.Marshal(result)
	entry := kv.EntryCommand{Data: command, Versions: uint32(max(1, len(c.Txns)))}
	r.Wrote(shard, &proposal.Proposal{EntryCommand: entry}, answer)
}

func (r *rig) txn(txn *kvpb.Txn, result *kvpb.TxnResult) {
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{txn}},
		&kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: []*kvpb.TxnResult{result}})
}

func (r *rig) put(key string) {
	r.txn(&kvpb.Txn{Then: ops(kvpb.OpKind_OP_PUT, key)}, &kvpb.TxnResult{Status: kvpb.Status_STATUS_OK, Succeeded: true})
}

func (r *rig) conflict(key string) {
	r.txn(&kvpb.Txn{Guards: []*kvpb.Guard{{Key: []byte("holds")}, {Key: []byte(key)}}, Then: ops(kvpb.OpKind_OP_PUT, "unwritten")},
		&kvpb.TxnResult{Status: kvpb.Status_STATUS_CONDITION_FAILED, FailedGuard: 1})
}

func ops(kind kvpb.OpKind, key string) []*kvpb.Op { return []*kvpb.Op{{Kind: kind, Key: []byte(key)}} }

func (r *rig) hot(by kv.HotMeasure, spans []kv.Span) Report {
	q := Query{By: by, Limit: 10, Spans: spans}
	return Merge(q, r.Hot(q))
}

// counted writes entries as "key reads/writes/conflicts" in a Window.
func counted(entries []Entry) string {
	var out []string
	for _, e := range entries {
		s := Window.Seconds()
		out = append(out, fmt.Sprintf("%s %.0f/%.0f/%.0f", e.Key, e.Reads*s, e.Writes*s, e.Conflicts*s))
	}
	return strings.Join(out, ", ")
}

func TestInternalWorkIsNotCounted(t *testing.T) {
	r, ok := newRig(), &kvpb.Result{Status: kvpb.Status_STATUS_OK}
	attempt := &kvpb.Attempt{Anchor: []byte("a")}
	r.Read(shard, &kvpb.ReadRequest{Gets: [][]byte{[]byte("a")}, ChangedSince: math.MaxUint64}, &kvpb.ReadResponse{})
	r.Read(shard, &kvpb.ReadRequest{Scan: &kvpb.Scan{}, ChangedSince: 9}, &kvpb.ReadResponse{})
	r.Read(shard, &kvpb.ReadRequest{Tail: &kvpb.Tail{}}, &kvpb.ReadResponse{})
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{{}}}, ok)
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_UNLOCK, Attempt: attempt}, ok)
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_DECIDE, Attempt: attempt}, ok)
	if reads, writes := r.Served(shard); reads != 0 || writes != 0 {
		t.Fatalf("counted %d reads and %d writes", reads, writes)
	}
	r.get("a", nil)
	r.put("a")
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_LOCK, Attempt: attempt}, ok)
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_DECIDE, Attempt: attempt, Txns: []*kvpb.Txn{{}}}, ok)
	r.Forget(shard)
	if reads, writes := r.Total(); reads != 1 || writes != 3 {
		t.Errorf("counted %d reads and %d writes", reads, writes)
	}
	if reads, _ := r.Served(shard); reads != 0 {
		t.Error("the shard is not forgotten")
	}
}

func TestQuietNodeCountsExactly(t *testing.T) {
	r := newRig()
	for range 5 {
		r.get("shop/user:1", nil)
	}
	r.get("shop/user:2", make([]byte, 1000))
	r.put("shop/stock")
	r.conflict("shop/stock")
	r.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_LOCK, Attempt: &kvpb.Attempt{Anchor: []byte("a")}},
		&kvpb.Result{Status: kvpb.Status_STATUS_LOCKED, Attempt: &kvpb.Attempt{Keys: []*kvpb.LockedKey{{Key: []byte("shop/stock")}}}})
	r.txn(&kvpb.Txn{Guards: []*kvpb.Guard{{Key: []byte("pod")}}, Then: ops(kvpb.OpKind_OP_PUT, "pod"), Otherwise: ops(kvpb.OpKind_OP_GET, "pod")},
		&kvpb.TxnResult{Status: kvpb.Status_STATUS_OK})
	r.Read(shard, &kvpb.ReadRequest{Scan: &kvpb.Scan{Start: []byte("logs/2026/")}}, &kvpb.ReadResponse{Status: kvpb.Status_STATUS_OK})

	all := r.hot(kv.HotOperations, everything)
	for _, c := range []struct{ got, want string }{
		{counted(all.Keys), "shop/user:1 5/0/0, shop/stock 0/1/2, pod 1/0/1, shop/user:2 1/0/0"},
		{counted(all.Prefixes), "shop/ 6/1/2, shop/user: 6/0/0, logs/2026/ 1/0/0"},
		{counted(r.hot(kv.HotConflicts, everything).Keys), "shop/stock 0/1/2, pod 1/0/1"},
		{counted(r.hot(kv.HotWrites, everything).Keys), "shop/stock 0/1/2"},
		{counted(r.hot(kv.HotBytes, everything).Keys[:1]), "shop/user:2 1/0/0"},
		{counted(r.Hot(Query{By: kv.HotReads, Limit: 1, Prefix: []byte("p"), Spans: everything}).Keys), "pod 1/0/1"},
		{counted(Merge(Query{By: kv.HotReads, Limit: 1}, all, all).Keys), "shop/user:1 10/0/0"},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
	r.now = r.now.Add(Window + time.Second)
	if got := r.hot(kv.HotOperations, everything); len(got.Keys) > 0 || got.Total != (Rates{}) {
		t.Errorf("after the window: %+v", got)
	}
}

func TestOnlyKeysInSpansCount(t *testing.T) {
	r, long := newRig(), "a/"+strings.Repeat("x", keyBytesMax)
	r.put("a/1")
	r.put("b/1")
	r.put(long + "secret")
	got := r.hot(kv.HotWrites, []kv.Span{{Start: []byte("a/"), End: []byte(long + "s")}})
	if text := counted(slices.Concat(got.Keys, got.Prefixes, []Entry{{Rates: got.Total}})); text != "a/1 0/1/0, a/ 0/1/0,  0/1/0" {
		t.Errorf("got %s", text)
	}
	if got := r.hot(kv.HotWrites, nil); got.Total != (Rates{}) {
		t.Errorf("without spans: %+v", got)
	}
	if got := r.hot(kv.HotBytes, everything).Keys[0]; !got.Truncated || string(got.Key) != long[:keyBytesMax] {
		t.Errorf("the long key: %+v", got)
	}
}

// The bounds are more than six standard deviations wide.
func TestBusyNodeEstimates(t *testing.T) {
	const perSecond = 50_000
	r, large := newRig(), make([]byte, 1<<20)
	for i := range 25 * perSecond {
		r.now = r.now.Add(time.Second / perSecond)
		switch {
		case i%5 == 0:
			r.get("hot", nil)
		case i%10_000 == 1:
			r.get("large", large)
		default:
			r.get(string(rune(0x10000+i%1_000_000)), nil)
		}
	}
	if n := len(r.sample.records); n != recordsMax || r.sample.every.Load() != everyMax {
		t.Errorf("%d records, of one request in %d", n, r.sample.every.Load())
	}
	near := func(got, want float64) bool { return math.Abs(got-want) < want/6 }
	got := r.hot(kv.HotReads, everything)
	if len(got.Keys) != 2 || string(got.Keys[0].Key) != "hot" || !near(got.Keys[0].Reads, perSecond/5) || !near(got.Total.Reads, perSecond) {
		t.Errorf("by reads: %s; in all %+v", counted(got.Keys), got.Total)
	}
	if top := r.hot(kv.HotBytes, everything).Keys[0]; string(top.Key) != "large" || !near(top.Bytes, 5<<20) {
		t.Errorf("by bytes: %+v", top)
	}
	for range 5000 {
		r.now = r.now.Add(time.Second / 10)
		r.get("quiet", nil)
	}
	if every := r.sample.every.Load(); every != 1 {
		t.Errorf("a node that is quiet again draws one request in %d", every)
	}
}

func TestProblems(t *testing.T) {
	r := newRig()
	for i := range 100 * int(Window.Seconds()) {
		r.now = r.now.Add(10 * time.Millisecond)
		r.conflict("2/contended")
		r.put("3/busy")
		r.get("3/busy", nil)
		r.put(fmt.Sprint("4/spread", i%10))
	}
	var got []string
	for _, p := range r.Problems(150, func(key []byte) kv.ShardID { return kv.ShardID(key[0] - '0') }) {
		got = append(got, fmt.Sprint(p.Summary, "; by ", MeasureOf(p.Command)))
	}
	want := []string{
		"one key of shard 3 has 200 operations per second, and no split can help; by operations",
		"one key of shard 2 has 100 conflicts and 0 writes per second, and no split can help; by conflicts",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestSplitKey(t *testing.T) {
	whole := &kvpb.ShardDescriptor{Shard: shard}
	repeat := func(key string, n int) []string { return slices.Repeat([]string{key}, n) }
	var spread []string
	for i := range 100 {
		spread = append(spread, fmt.Sprintf("k%02d", i))
	}
	for _, tc := range []struct {
		name string
		keys []string
		d    *kvpb.ShardDescriptor
		want string // "": refused
	}{
		{name: "nothing", d: whole},
		{name: "little", keys: spread[:splitRecordsMin-1], d: whole},
		{name: "even", keys: spread, d: whole, want: "k50"},
		{name: "one key has it all", keys: repeat("hot", 100), d: whole},
		{name: "one key has nearly all", keys: append(repeat("hot", 200), "a", "b", "x", "z"), d: whole},
		{name: "two keys", keys: append(repeat("a", 60), repeat("b", 60)...), d: whole, want: "b"},
		{name: "a hot key first", keys: append(repeat("a", 100), spread...), d: whole, want: "k00"},
		{name: "a hot key last", keys: append(repeat("z", 100), spread...), d: whole, want: "z"},
		{name: "only what is in the range", keys: spread, d: &kvpb.ShardDescriptor{Shard: shard, Start: []byte("k40"), End: []byte("k80")}, want: "k60"},
		{name: "never the first key", keys: repeat("k", 100), d: &kvpb.ShardDescriptor{Shard: shard, Start: []byte("k")}},
	} {
		r := newRig()
		for _, k := range tc.keys {
			r.get(k, nil)
		}
		got, err := r.SplitKey(tc.d)
		if string(got) != tc.want || (tc.want == "") != (kv.CodeOf(err) == kv.CodeConflict) {
			t.Errorf("%s: got %q, %v; want %q", tc.name, got, err, tc.want)
		}
	}
}

func BenchmarkRead(b *testing.B) {
	m := NewMeter(time.Now)
	req := &kvpb.ReadRequest{Gets: [][]byte{[]byte("some key")}}
	resp := &kvpb.ReadResponse{Status: kvpb.Status_STATUS_OK, Gets: []*kvpb.GetResult{{Item: &kvpb.Item{}}}}
	for b.Loop() {
		m.Read(shard, req, resp)
	}
}

func BenchmarkWrote(b *testing.B) {
	m := NewMeter(time.Now)
	command, _ := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{{Then: ops(kvpb.OpKind_OP_PUT, "some key")}}})
	answer, _ := proto.Marshal(&kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: []*kvpb.TxnResult{{Status: kvpb.Status_STATUS_OK, Succeeded: true}}})
	for b.Loop() {
		m.Wrote(shard, &proposal.Proposal{EntryCommand: kv.EntryCommand{Data: command, Versions: 1}}, answer)
	}
}

func BenchmarkHot(b *testing.B) {
	r := newRig()
	for i := range recordsMax {
		r.now = r.now.Add(Window / recordsMax)
		r.sample.add([]use{{key: fmt.Appendf(nil, "shop/user/%d", i)}}, everyMax)
	}
	for b.Loop() {
		r.hot(kv.HotOperations, everything)
	}
}
