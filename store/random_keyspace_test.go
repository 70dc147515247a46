package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// keyspaceDice makes random transactions over a few keys and leases.
type keyspaceDice struct {
	*rand.Rand
	twin *keyspaceTwin
}

func (d keyspaceDice) key() string  { return fmt.Sprintf("k/%d", d.IntN(9)) }
func (d keyspaceDice) lease() int64 { return []int64{1, 2, 255, -1}[d.IntN(4)] }
func (d keyspaceDice) value() string {
	return strings.Repeat("v", []int{0, 1, 2, 3, 2 * headContentMax}[d.IntN(5)])
}
func (d keyspaceDice) revision() int64 { return max(1, d.twin.revision()+1-d.Int64N(12)) }

func (d keyspaceDice) guard() *kvpb.Guard {
	g := &kvpb.Guard{
		Kind: kvpb.GuardKind_GUARD_COMPARE, Key: []byte(d.key()), Value: []byte(d.value()), Bound: []int64{0, 1, 2, d.revision()}[d.IntN(4)],
		Target: kvpb.CompareTarget(1 + d.IntN(5)), Relation: kvpb.CompareRelation(1 + d.IntN(4)),
	}
	if d.IntN(3) == 0 {
		g.EndKey = []byte(d.key())
	}
	return g
}

func (d keyspaceDice) op(depth int) *kvpb.Op {
	op := put(d.key(), d.value())
	switch n := d.IntN(20); {
	case n < 4:
		op.Lease = d.lease()
	case n < 5:
		op.KeepLease = true
	case n < 6:
		op.KeepValue, op.Value = true, nil
	case n < 8:
		return del(d.key())
	case n < 9:
		return &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: op.Key, EndKey: []byte(d.key())}
	case n < 10:
		return &kvpb.Op{Kind: kvpb.OpKind_OP_READABLE, Key: spacePrefixKey, Revision: d.revision()}
	case n < 13 && depth < 3:
		return &kvpb.Op{Kind: kvpb.OpKind_OP_TXN, Key: spacePrefixKey, Txn: d.txn(depth + 1)}
	}
	return op
}

func (d keyspaceDice) txn(depth int) *kvpb.Txn {
	switch n := d.IntN(30); {
	case depth > 0:
	case n < 4:
		return then(grant(d.lease(), 2000+d.Int64N(9)))
	case n < 7:
		return then(aboutLease([]kvpb.OpKind{kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE}[n%2], d.lease()))
	case n < 8:
		return then(&kvpb.Op{Kind: kvpb.OpKind_OP_COMPACT, Key: spacePrefixKey, Revision: d.revision()})
	}
	t := then(d.op(depth))
	for range d.IntN(3) {
		t.Guards = append(t.Guards, d.guard())
	}
	for range d.IntN(3) {
		t.Then, t.Otherwise = append(t.Then, d.op(depth)), append(t.Otherwise, d.op(depth))
	}
	return t
}

// succeededOf lists whether each nested transaction of a branch succeeded.
func succeededOf(t *kvpb.Txn, held bool, results []*kvpb.OpResult) []bool {
	out, branch := []bool{held}, t.Otherwise
	if held {
		branch = t.Then
	}
	for i, op := range branch {
		if op.Txn != nil {
			out = append(out, succeededOf(op.Txn, results[i].Succeeded, results[i].Ops)...)
		}
	}
	return out
}

// A keyspace answers like its twin (K2), keeps every state and change from the compacted revision on
// (K4), and has the leases of its keys (K5). A replica that applies the log in batches, and is sometimes
// restored from an image, has the same digest.
func TestKeyspaceAgainstTwin(t *testing.T) {
	for seed := range uint64(6) {
		s, other := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN), newPlain(t)
		twin := &keyspaceTwin{states: []twinKeys{1: {}}, leases: map[int64]int64{}, quota: testQuota}
		d := keyspaceDice{rand.New(rand.NewPCG(seed, 1)), twin}
		for step := range 400 {
			s.pass(time.Duration(d.IntN(200)) * time.Millisecond)
			txn, before := d.txn(0), twin.revision()
			ops, succeeded := twin.path(txn)
			reason, res := twin.apply(ops), s.txn(txn)
			if res.Reason != reason || res.Revision != twin.revision() || res.Revised != (res.Revision > before) ||
				reason == 0 && !slices.Equal(succeededOf(txn, res.Succeeded, res.Ops), succeeded) {
				t.Fatalf("seed %d, step %d: %v\ngot %v\nwant %v at revision %d, path %v", seed, step, txn, res, reason, twin.revision(), succeeded)
			}
			if d.IntN(8) == 0 {
				s.sweep(SweepPolicy{History: 2 * time.Second, MaxItems: uint32(1 + d.IntN(40))})
				twin.compacted = max(twin.compacted, s.status().CompactedRevision)
				s.agreesWith(twin)
			}
			if d.IntN(25) == 0 {
				other.follow(s, d.IntN(3) == 0)
			}
		}
		if floors := s.r.current.Load().floors; floors.collected == 0 {
			t.Fatalf("seed %d: no sweep has collected anything", seed)
		}
	}
}

// follow brings a replica to the state of another, by its log or by its image.
func (s *spaced) follow(leader *spaced, byImage bool) {
	s.t.Helper()
	if !byImage {
		mustApply(s.t, s.r, leader.log...)
	} else if err := restore(s.r, bytes.NewReader(leader.image())); err != nil {
		s.t.Fatal(err)
	}
	if mustDigest(s.t, s.r) != mustDigest(s.t, leader.r) {
		s.t.Fatalf("the replicas differ; by image: %v", byImage)
	}
}

func (s *spaced) agreesWith(twin *keyspaceTwin) {
	t, status := s.t, s.status()
	t.Helper()
	if status.LiveBytes != twin.now().bytes() || status.Leases != int64(len(twin.leases)) || status.CompactedRevision != twin.compacted {
		t.Fatalf("status %v; want %d bytes, %d leases, compacted at %d", status, twin.now().bytes(), len(twin.leases), twin.compacted)
	}
	from := max(twin.compacted, 1)
	for r := from; r <= twin.revision(); r++ {
		resp := s.read(&kvpb.ReadRequest{AtRevision: r, Scan: &kvpb.Scan{}, Count: &kvpb.Count{Start: []byte("k/2"), End: []byte("k/7")}})
		if want := twin.states[r].in(nil, []byte("l")); !sameItems(resp.Items, want) || int(resp.Count) != len(twin.states[r].in([]byte("k/2"), []byte("k/7"))) {
			t.Fatalf("revision %d: got %v, want %v", r, resp, want)
		}
	}
	var changes []*kvpb.Item
	for after, through := s.read(&kvpb.ReadRequest{AtRevision: from}).At-1, int64(0); through < twin.revision(); {
		resp := s.read(&kvpb.ReadRequest{Tail: &kvpb.Tail{Start: spacePrefixKey, After: after, Previous: true, LimitBytes: 3000}})
		for _, c := range resp.Changes {
			if c.PreviousItem == nil {
				c.PreviousItem = s.read(&kvpb.ReadRequest{At: c.Item.Version - 1, Gets: [][]byte{c.Item.Key}}).Gets[0].Item
			}
			if changes = append(changes, c.Item, c.PreviousItem); c.Item.Revision <= through || c.Item.Revision > resp.ThroughRevision {
				t.Fatalf("a change of revision %d in a tail from %d through %d", c.Item.Revision, through, resp.ThroughRevision)
			}
		}
		after, through = resp.Through, resp.ThroughRevision
	}
	if want := twin.changes(from); !sameItems(changes, want) {
		t.Fatalf("changes from revision %d: got %v, want %v", from, changes, want)
	}
	for id, ttlMs := range twin.leases {
		want := &kvpb.Lease{Id: id, TtlMs: ttlMs}
		for _, item := range twin.now().in(nil, []byte("l")) {
			if item.Lease == id {
				want.Keys, want.KeyCount, want.Bytes = append(want.Keys, item.Key), want.KeyCount+1, want.Bytes+int64(len(item.Key))
			}
		}
		got := s.read(&kvpb.ReadRequest{Leases: &kvpb.LeaseQuery{Id: id, Keys: true}}).Leases[0]
		if got.DeadlineMs = 0; !proto.Equal(got, want) {
			t.Fatalf("got lease %v, want %v", got, want)
		}
	}
	if all := s.read(&kvpb.ReadRequest{Leases: &kvpb.LeaseQuery{}}).Leases; len(all) != len(twin.leases) {
		t.Fatalf("got leases %v, want %v", all, twin.leases)
	}
}
