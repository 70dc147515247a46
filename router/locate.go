package router

import (
	"bytes"
	"context"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// errScattered reports that keys which were to be sent to one shard lie in several. It stays
// inside the package.
var errScattered = &kv.Error{Code: kv.CodeCrossShardTxn, Outcome: kv.OutcomeNotApplied, Detail: "the keys lie in several shards"}

// locate returns the shard that owns key.
func (r *Router) locate(key []byte, outcome kv.Outcome) (*kvpb.ShardDescriptor, error) {
	d, ok := r.shards.Lookup(key)
	if !ok {
		return nil, kv.Errorf(kv.CodeUnavailable, outcome, "this node does not know yet which shard owns the key")
	}
	return d, nil
}

// locateKeys returns the one shard that owns all keys, errScattered if there are several.
func (r *Router) locateKeys(keys [][]byte) (*kvpb.ShardDescriptor, error) {
	d, err := r.locate(keys[0], kv.OutcomeNone)
	if err == nil && slices.ContainsFunc(keys[1:], func(key []byte) bool { return !owns(d, key) }) {
		return nil, errScattered
	}
	return d, err
}

// locateCommand returns the shard to send a command to, errScattered if the command has to be cut
// into parts first. It is called before each attempt, because the map changes.
func (r *Router) locateCommand(c *command) (*kvpb.ShardDescriptor, error) {
	d, err := r.locate(c.keys.first, kv.OutcomeNotApplied)
	if c.decidedByShard() {
		return d, err
	}
	known := func(txn *kvpb.Txn) bool {
		_, ok := r.shards.Lookup(extentOf(txn).first)
		return ok
	}
	switch {
	case err == nil && !c.keys.in(d):
		return nil, errScattered
	case err != nil && len(c.txns) > 1 && slices.ContainsFunc(c.txns, known):
		return nil, errScattered // the known shards need not wait for the others
	}
	return d, err
}

// learn notes what a shard said about itself and about the shard that it last gave keys to. The
// node that leads the one is likely to lead the other.
func (r *Router) learn(d, sibling *kvpb.ShardDescriptor, node kv.NodeID) {
	if d != nil {
		r.shards.Learn(d)
	}
	if sibling == nil {
		return
	}
	r.shards.Learn(sibling)
	if child := kv.ShardID(sibling.Shard); node != 0 && node != r.self && r.leaders.get(child) == 0 {
		r.leaders.set(child, node)
	}
}

// seekAbsorber asks the left neighbour of a shard that is frozen or gone which keys it owns. If
// it has absorbed the shard, it knows that before the map does. Any replica can answer, because
// what a shard says about itself stays true. Failures are ignored.
func (r *Router) seekAbsorber(ctx context.Context, gone *kvpb.ShardDescriptor) {
	if gone == nil || len(gone.Start) == 0 {
		return
	}
	before := r.shards.Overlapping(nil, gone.Start)
	if len(before) == 0 || before[len(before)-1].Shard == gone.Shard {
		return
	}
	left := before[len(before)-1]
	if resp, err := r.local.Read(kv.ShardID(left.Shard), &kvpb.ReadRequest{}); err == nil {
		r.learn(resp.Descriptor_, nil, 0)
		return
	}
	for rep := range r.remoteReplicas(left) {
		msg := &routerpb.ForwardRead{Shard: left.Shard, Request: &kvpb.ReadRequest{}}
		if resp, err := r.forwardRead(ctx, kv.NodeID(rep.Node), msg, r.timing.LastAttempt); err == nil {
			r.learn(resp.Descriptor_, nil, 0)
			return
		}
	}
}

// owns reports whether key lies in the descriptor's range.
func owns(d *kvpb.ShardDescriptor, key []byte) bool {
	return kv.ShardSpan(d).Contains(key)
}

// extent is the smallest range that holds all keys that some transactions name.
type extent struct {
	first, last []byte // the smallest and the greatest key; a transaction is routed by its first
	end         []byte // the greatest end of a range; nil if there is none
}

func extentOf(txns ...*kvpb.Txn) (e extent) {
	for _, txn := range txns {
		for g := range kv.GuardsOf(txn) {
			e.add(g.Key, g.EndKey)
		}
		for op := range kv.OpsOf(txn) {
			e.add(op.Key, op.EndKey)
		}
	}
	return e
}

func extentOfKeys(keys []*kvpb.LockedKey) (e extent) {
	for _, k := range keys {
		e.add(k.Key, k.EndKey)
	}
	return e
}

// add adds a key, or with an end a range.
func (e *extent) add(key, end []byte) {
	if e.first == nil || bytes.Compare(key, e.first) < 0 {
		e.first = key
	}
	if bytes.Compare(key, e.last) > 0 {
		e.last = key
	}
	if bytes.Compare(end, e.end) > 0 {
		e.end = end
	}
}

// severalKeys reports whether the extent holds more than one key.
func (e extent) severalKeys() bool { return e.end != nil || !bytes.Equal(e.first, e.last) }

// in reports whether the extent lies in the descriptor's range.
func (e extent) in(d *kvpb.ShardDescriptor) bool {
	return owns(d, e.first) && owns(d, e.last) && (len(d.End) == 0 || bytes.Compare(e.end, d.End) <= 0)
}
