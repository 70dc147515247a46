package store

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// This file applies the changes that make up a merge; see shape.go.

func (a *shapeApplier) freeze(ch *kvpb.ShapeChange) *kvpb.Result {
	st := &a.st
	if f := st.frozen; f.index != 0 {
		if uint64(f.into) != ch.Into || ch.Generation != st.desc.Generation {
			return conflict("the shard is frozen, to be absorbed by shard %d", f.into)
		}
		return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Index: f.index}
	}
	if no := a.checkExpected(ch, true); no != nil {
		return no
	}
	if ch.Into == st.desc.Shard || len(st.desc.Start) == 0 {
		return conflict("the shard has no such left neighbour")
	}
	a.shape.changed = true
	st.prepared = prepared{}
	st.frozen = frozen{
		index: st.applied.Index, into: kv.ShardID(ch.Into),
		last: st.applied.LastVersion, ceiling: st.applied.Ceiling, nowMs: st.applied.NowMs,
	}
	a.shape.events = append(a.shape.events, ShapeEvent{Kind: ShapeFrozen, Shard: st.shard(), Other: st.frozen.into})
	return a.appliedResult()
}

func (a *shapeApplier) unfreeze(ch *kvpb.ShapeChange) *kvpb.Result {
	switch at := a.st.frozen.index; at {
	case 0:
		return a.appliedResult()
	case ch.FrozenIndex:
		a.shape.changed = true
		a.st.frozen = frozen{}
		return a.appliedResult()
	default:
		return conflict("the shard was frozen at index %d, not %d", at, ch.FrozenIndex)
	}
}

func (a *shapeApplier) refuseAbsorb(ch *kvpb.ShapeChange) (*kvpb.Result, error) {
	if a.st.refused != 0 && a.st.refused == ch.Generation {
		return a.appliedResult(), nil
	}
	if no := a.checkExpected(ch, false); no != nil {
		return no, nil
	}
	a.st.refused = ch.Generation
	return a.appliedResult(), a.reshaped(a.describeAs(func(d *kvpb.ShardDescriptor) { d.Generation++ }))
}

// absorb takes over the right neighbour, whose replica on this node must be exactly as it was
// frozen. Anything else means that this node has lost state, and the replica counts as damaged
// (protocols.md rule 12: merges freeze before they absorb).
func (a *shapeApplier) absorb(ch *kvpb.ShapeChange) (*kvpb.Result, error) {
	st := &a.st
	other := kv.ShardID(ch.Other.Shard)
	if st.absorbed == other && st.absorbedAt == ch.FrozenIndex {
		return a.appliedResult(), nil
	}
	if no := a.checkExpected(ch, true); no != nil {
		return no, nil
	}
	if st.isKeyspace() {
		return conflict("a keyspace neither splits nor merges"), nil
	}
	if !isRightOf(st.desc, ch.Other) {
		return conflict("shard %d is not the right neighbour", other), nil
	}
	right, err := a.frozenRight(ch)
	if err != nil {
		return nil, err
	}
	f := right.frozen
	st.applied.LastVersion = max(st.applied.LastVersion, f.last)
	st.applied.Ceiling = max(st.applied.Ceiling, f.ceiling)
	st.applied.NowMs = max(st.applied.NowMs, f.nowMs)
	st.takeOver(right)
	st.absorbed, st.absorbedAt = other, ch.FrozenIndex
	if st.sibling.GetShard() == ch.Other.Shard {
		st.sibling, st.siblingEncoded = nil, nil
	}
	a.batch.Delete(stateKey(other))
	key := absorbedKey(other)
	a.setSealed(key, appendBlob([]byte{0, 0, 0, 0}, stateKey(st.shard())))
	a.shape.absorbed = other
	// What was known of keys and ids before is not enough any more.
	a.requests.known = idFilter{attached: true, missingMs: math.MaxInt64}
	err = a.reshaped(a.describeAs(func(d *kvpb.ShardDescriptor) {
		d.End, d.Generation = right.desc.End, max(d.Generation, right.desc.Generation)+1
	}))
	a.shape.events = append(a.shape.events, ShapeEvent{Kind: ShapeAbsorbed, Shard: st.shard(), Other: other, Parent: st.desc})
	return a.appliedResult(), errors.Join(err, a.records.closeIter())
}

// takeOver adds what the right neighbour's state refers to.
func (s *state) takeOver(right *state) {
	s.floors = s.floors.union(right.floors)
	s.counters.keys += right.counters.keys
	s.counters.bytes += right.counters.bytes
	s.openTxns = s.openTxns.union(right.openTxns)
	s.join(right.layout)
}

// isRightOf reports whether other begins where d ends.
func isRightOf(d, other *kvpb.ShardDescriptor) bool {
	return len(d.End) > 0 && bytes.Equal(d.End, other.Start) && d.Shard != other.Shard
}

// frozenRight reads the right neighbour's state. It is locked, and so is db.mu, so
// it stays as it is until the run is committed.
func (a *shapeApplier) frozenRight(ch *kvpb.ShapeChange) (*state, error) {
	other := kv.ShardID(ch.Other.Shard)
	a.lockSpaces()
	if a.shape.db.replicas[other] != a.shape.right {
		return nil, errRightOpened
	}
	right, err := readState(a.eng, other)
	if errors.Is(err, engine.ErrNotFound) {
		err = fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	if err != nil {
		return nil, fmt.Errorf("shard %s is to be absorbed: %w", other, err)
	}
	f, d := right.frozen, right.desc
	same := d.Generation == ch.Other.Generation && bytes.Equal(d.Start, ch.Other.Start) && bytes.Equal(d.End, ch.Other.End)
	if !same || f.index != ch.FrozenIndex || f.into != a.st.shard() {
		return nil, fmt.Errorf("%w: shard %s is to be absorbed as generation %d, frozen at index %d, but is generation %d, frozen at %d into shard %s",
			engine.ErrCorrupt, other, ch.Other.Generation, ch.FrozenIndex, d.Generation, f.index, f.into)
	}
	return right, nil
}

// union returns the floors of the shard that two shards become.
func (f floors) union(o floors) floors {
	return floors{
		horizon:      max(f.horizon, o.horizon),
		collected:    max(f.collected, o.collected),
		requestFloor: max(f.requestFloor, o.requestFloor),
		changeFrom:   min(f.changeFrom, o.changeFrom),
		requestFrom:  min(f.requestFrom, o.requestFrom),
		expireFrom:   min(f.expireFrom, o.expireFrom),
	}
}
