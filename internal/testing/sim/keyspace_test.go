package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// This file has clients of a keyspace, and checks K1 to K5 against a record of all its changes.

const (
	spaceName  = "space"
	spaceQuota = 32 << 10 // so small that sweeps drop old revisions
)

var spacePrefix = []byte("t/")

// spaceHistory is what has happened in the keyspace.
type spaceHistory struct {
	s *stage

	// Only record writes these, and they are read when it has ended.
	states   []map[string]*kvpb.Item // by revision
	versions []uint64                // by revision
	lost     bool                    // a change was swept before it was recorded

	mu      sync.Mutex
	newest  int64 // the greatest revision that a client has seen
	answers []spaceAnswer
}

// spaceAnswer is an acknowledged write or a read.
type spaceAnswer struct {
	revision int64
	op       *kvpb.Op // nil for a read
	guard    *kvpb.Guard
	result   *kvpb.TxnResult
	items    []*kvpb.Item
}

func (s *stage) createKeyspace() {
	wanted := &kvpb.Keyspace{Name: spaceName, Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: spaceQuota}
	s.expect(eventually(func(ctx context.Context) error {
		return s.nodes[0].server().Control().SetKeyspace(ctx, spacePrefix, wanted)
	}))
}

// spaceMachines returns the state machines of the keyspace that run.
func (s *stage) spaceMachines() (out []shards.Machine) {
	for _, n := range s.nodes {
		running := n.server()
		if running == nil {
			continue
		}
		for _, r := range running.Host().Replicas() {
			if m, ok := r.Machine().(shards.Machine); ok {
				if k, _ := m.Keyspace(); k != nil {
					out = append(out, m)
				}
			}
		}
	}
	return out
}

// keyspaceUnderFaults runs a campaign in which shards also split, merge and move, and clients of a
// keyspace beside it.
func keyspaceUnderFaults(s *stage) {
	s.createKeyspace()
	h := &spaceHistory{s: s, states: []map[string]*kvpb.Item{1: {}}, versions: []uint64{1: 0}}
	stop := make(chan struct{})
	var all sync.WaitGroup
	every := func(pause time.Duration, do func()) {
		all.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(pause):
					do()
				}
			}
		})
	}
	every(50*time.Millisecond, h.record)
	for i := range 4 {
		cl := &spaceClient{client: newClient(s.Cluster, s.h, 1000+i), space: h}
		every(40*time.Millisecond, cl.once)
	}
	var shapers []*nemesis
	for i, changes := range [][]fault{rangeChanges, replicaChanges, nodeChanges} {
		shapers = append(shapers, &nemesis{c: s.Cluster, rng: s.rng(uint64(9500 + i)), faults: changes, every: 3 * time.Second})
	}
	s.load(s.h, shapers...)
	close(stop)
	all.Wait()
	s.finish(s.h)
	err := s.await(settleWithin, 50*time.Millisecond, func() string {
		h.record()
		for _, m := range s.spaceMachines() {
			if _, has := m.Keyspace(); has.Leases > 0 || !h.lost && has.Revision >= int64(len(h.states)) {
				return fmt.Sprintf("the keyspace does not come to rest: %v", has)
			}
		}
		return ""
	})
	if err != nil {
		s.watch.violation("K5: %v", err)
	}
	h.check()
}

// record reads the next changes from whichever replicas have them.
func (h *spaceHistory) record() {
	for _, m := range h.s.spaceMachines() {
		last := int64(len(h.states) - 1)
		resp := m.Replica.Read(&kvpb.ReadRequest{Tail: &kvpb.Tail{Start: spacePrefix, After: h.versions[last], LimitBytes: 1 << 20, Previous: true}})
		if d := resp.Descriptor_; d != nil && (!bytes.Equal(d.Start, spacePrefix) || !bytes.Equal(d.End, kv.PrefixEnd(spacePrefix))) {
			h.s.watch.violation("K1: the keyspace has the keys from %q to %q", d.Start, d.End)
		}
		if resp.Status == kvpb.Status_STATUS_VERSION_TOO_OLD && last > 1 {
			if h.lost = true; resp.Keyspace.CompactedRevision <= last {
				h.s.watch.violation("K4: the changes after revision %d are gone: %v", last, resp.Keyspace)
			}
		}
		for _, c := range resp.Changes {
			h.add(c)
		}
	}
}

func (h *spaceHistory) add(c *kvpb.Change) {
	if last := len(h.states) - 1; c.Item.Version != h.versions[last] {
		h.states, h.versions = append(h.states, maps.Clone(h.states[last])), append(h.versions, c.Item.Version)
	}
	revision, key := int64(len(h.states)-1), string(c.Item.Key)
	was := h.states[revision-1][key]
	switch {
	case c.Item.Revision != revision:
		h.s.watch.violation("K2: revision %d follows %d: %v", c.Item.Revision, revision-1, c)
	case !proto.Equal(c.PreviousItem, was):
		h.s.watch.violation("K4: %v replaces %v", c, was)
	case !c.Deleted && (c.Item.Writes != was.GetWrites()+1 || was != nil && c.Item.CreateRevision != was.CreateRevision):
		h.s.watch.violation("K2: %v does not count on from %v", c.Item, was)
	}
	if h.states[revision][key] = c.Item; c.Deleted {
		delete(h.states[revision], key)
	}
}

// check compares what clients were told with the record.
func (h *spaceHistory) check() {
	last, checked := int64(len(h.states)-1), 0
	for _, a := range h.answers {
		if a.revision > last && h.lost {
			continue
		}
		checked++
		if a.revision > last {
			h.s.watch.violation("K2: a client has seen revision %d, and the last one is %d", a.revision, last)
		} else if wrong := h.wrong(a); wrong != "" {
			h.s.watch.violation("%s: at revision %d, %v: %v %v", wrong, a.revision, a.op, a.result, a.items)
		}
	}
	for _, item := range h.states[last] {
		if item.Lease != 0 && !h.lost {
			h.s.watch.violation("K5: %v is left without its lease", item)
		}
	}
	h.s.note("keyspace: %d answers agree with %d revisions; the record is cut short: %v", checked, last, h.lost)
}

func (h *spaceHistory) wrong(a spaceAnswer) string {
	state := h.states[a.revision]
	if a.op == nil {
		if len(a.items) != len(state) || slices.ContainsFunc(a.items, func(item *kvpb.Item) bool { return !proto.Equal(item, state[string(item.Key)]) }) {
			return "K4: a read differs from the changes"
		}
		return ""
	}
	before := state
	if a.result.Revised {
		before = h.states[a.revision-1]
	}
	item := state[string(a.op.Key)]
	switch {
	case a.result.Revised && a.result.Version != h.versions[a.revision]:
		return "K3: a revision has two versions"
	case a.guard != nil && a.result.Succeeded != (before[string(a.guard.Key)].GetRevision() == a.guard.Bound):
		return "K2: a comparison was wrong"
	case a.op.Kind == kvpb.OpKind_OP_PUT && a.result.Succeeded && (item.GetRevision() != a.revision || !bytes.Equal(item.Value, a.op.Value)):
		return "K2: a put is not at its revision"
	case a.op.Kind == kvpb.OpKind_OP_REVOKE && slices.ContainsFunc(slices.Collect(maps.Values(state)), func(item *kvpb.Item) bool { return item.Lease == a.op.Lease }):
		return "K5: a key outlives its lease"
	}
	return ""
}

// seen returns the greatest revision that a client has seen.
func (h *spaceHistory) seen() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.newest
}

// answered records an answer. present is the keyspace's revision in it, and seen what was seen before the request.
func (h *spaceHistory) answered(a spaceAnswer, present, seen int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if present < seen || present == seen && a.result.GetRevised() {
		h.s.watch.violation("K2: %v is answered at revision %d, after %d was seen", a.op, present, seen)
	}
	h.newest, h.answers = max(h.newest, present), append(h.answers, a)
}

type spaceClient struct {
	*client
	space     *spaceHistory
	lease     int64
	revisions map[string]int64 // as last read
	compacted int64
}

func (cl *spaceClient) once() {
	cl.count++
	op := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: fmt.Appendf(nil, "t/%d", cl.rng.IntN(12)), Value: fmt.Appendf(nil, "c%d-%d", cl.id, cl.count)}
	var guard *kvpb.Guard
	switch n := cl.rng.IntN(20); {
	case n < 5:
		cl.scan()
		return
	case n < 6:
		cl.cross(op)
		return
	case n < 7 || cl.lease == 0:
		cl.lease = int64(cl.id)<<32 + int64(cl.count)
		op = leaseOp(kvpb.OpKind_OP_GRANT, cl.lease, 2*time.Second)
	case n < 8:
		op = leaseOp(kvpb.OpKind_OP_REVOKE, cl.lease, 0)
	case n < 10:
		op = leaseOp(kvpb.OpKind_OP_RENEW, cl.lease, 0)
	case n < 11:
		op.Kind, op.Value = kvpb.OpKind_OP_DELETE, nil
	case n < 14:
		guard = &kvpb.Guard{
			Kind: kvpb.GuardKind_GUARD_COMPARE, Key: op.Key, Bound: cl.revisions[string(op.Key)],
			Target: kvpb.CompareTarget_TARGET_REVISION, Relation: kvpb.CompareRelation_RELATION_EQUAL,
		}
	case n < 18:
		op.Lease = cl.lease
	}
	txn := &kvpb.Txn{Keyspace: spaceName, Then: []*kvpb.Op{op}}
	if guard != nil {
		txn.Guards = []*kvpb.Guard{guard}
	}
	seen := cl.space.seen()
	written, err := cl.ask(txn)
	if res := written.Result; err == nil {
		cl.space.answered(spaceAnswer{revision: res.Revision, op: op, guard: guard, result: res}, res.Revision, seen)
	} else if kv.ReasonOf(err) == kvpb.Reason_REASON_LEASE_NOT_FOUND {
		cl.lease = 0
	}
}

func leaseOp(kind kvpb.OpKind, id int64, ttl time.Duration) *kvpb.Op {
	return &kvpb.Op{Kind: kind, Key: spacePrefix, Lease: id, TtlMs: ttl.Milliseconds()}
}

// cross tries to write in the keyspace and outside of it at once.
func (cl *spaceClient) cross(op *kvpb.Op) {
	outside := &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE, Key: apart("never")}
	if written, err := cl.ask(&kvpb.Txn{Then: []*kvpb.Op{op, outside}}); err == nil {
		cl.c.watch.violation("K3: a transaction over several shards has written in the keyspace: %v", written.Result)
	}
}

// scan reads the present, or the oldest revision that was readable a moment ago.
func (cl *spaceClient) scan() {
	n, running, epoch := cl.target()
	if n == nil {
		return
	}
	read, seen := kv.ReadOptions{Keyspace: spaceName, AtRevision: cl.compacted * cl.rng.Int64N(2)}, cl.space.seen()
	ctx, cancel := cl.deadline()
	defer cancel()
	page, _, err := running.Router().ReadKeyspace(ctx, spacePrefix, &kvpb.ReadRequest{Scan: &kvpb.Scan{}}, read)
	if err != nil || n.crashedSince(epoch) {
		return
	}
	status := page.Keyspace
	a := spaceAnswer{revision: status.Revision, items: page.Items}
	if read.AtRevision != 0 {
		a.revision = read.AtRevision
	}
	cl.space.answered(a, status.Revision, seen)
	cl.compacted, cl.revisions = status.CompactedRevision, map[string]int64{}
	for _, item := range page.Items {
		cl.revisions[string(item.Key)] = item.Revision
	}
}
