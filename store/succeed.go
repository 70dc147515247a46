package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Successor is a shard that takes the place of others which have lost their majority.
type Successor struct {
	Descriptor *kvpb.ShardDescriptor
	Config     []byte // of its only member
	// After is above every version that the lost shards may have assigned. Versions begin there,
	// and neither older states nor changes can be read.
	After kv.Version
	// Of has the lost shards that still have replicas here, in the order of their ranges, which
	// must be adjacent. None: the successor has no keys.
	Of []kv.ShardID
}

// Succeed makes the replica of a successor from those of the lost shards, whose logs are applied
// completely. These count as absorbed: what remains is their Raft side. It does nothing if the
// successor exists. The change is durable with the next flush; after an earlier crash, all is as it
// was before.
func (db *DB) Succeed(ctx context.Context, s Successor) error {
	db.life.Lock()
	defer db.life.Unlock()
	if db.closed {
		return ErrClosed
	}
	if _, err := db.ReplicaDescriptor(kv.ShardID(s.Descriptor.Shard)); !errors.Is(err, ErrNoReplica) {
		return err
	}
	for _, shard := range s.Of {
		if r := db.forget(shard); r != nil {
			r.failWith(ErrAbsorbed)
		}
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	st, err := db.succeedLocked(ctx, &s)
	if err != nil {
		return fmt.Errorf("store: shard %d succeeds %v: %w", s.Descriptor.Shard, s.Of, err)
	}
	b := db.eng.NewBatch(false)
	key := stateKey(st.shard())
	b.Set(key, sealedState(nil, key, st))
	for _, shard := range s.Of {
		b.Delete(stateKey(shard))
		mark := absorbedKey(shard)
		value := appendBlob([]byte{0, 0, 0, 0}, key)
		seal(mark, value)
		b.Set(mark, value)
	}
	return errors.Join(b.Commit(), b.Close())
}

// succeedLocked returns the successor's state.
func (db *DB) succeedLocked(ctx context.Context, s *Successor) (*state, error) {
	space, home, err := db.spaces.allocatePair()
	if err != nil {
		return nil, err
	}
	st, err := newState(space, home, s.Descriptor)
	if err != nil {
		return nil, err
	}
	var only *state
	for i, shard := range s.Of {
		lost, err := readState(db.eng, shard)
		if err != nil {
			return nil, fmt.Errorf("shard %s: %w", shard, err)
		}
		if len(s.Of) == 1 {
			only = lost
		}
		if i == 0 {
			st.layout, st.floors, st.counters, st.openTxns = lost.layout, lost.floors, lost.counters, lost.openTxns
		} else {
			st.takeOver(lost)
		}
		st.applied.NowMs = max(st.applied.NowMs, lost.applied.NowMs)
	}
	if err := db.narrow(ctx, st); err != nil {
		return nil, err
	}
	st.applied.Index, st.applied.Term, st.applied.ConfigIndex = kv.ChildStartIndex, kv.ChildStartTerm, kv.ChildStartIndex
	st.applied.Config = slices.Clone(s.Config)
	st.applied.LastVersion, st.applied.Ceiling = s.After, s.After
	st.floors.horizon, st.floors.collected = s.After, s.After
	return st, st.recoverKeyspace(only)
}

// narrow drops the keys outside of the descriptor's range: the replica may be older than a split of
// its shard. The next start removes their records.
func (db *DB) narrow(ctx context.Context, st *state) error {
	d := st.desc
	if st.covers(d.Start, d.End) {
		return nil
	}
	_, st.pieces = st.splitAt(d.Start)
	if len(d.End) > 0 {
		st.pieces, _ = st.splitAt(d.End)
	}
	if !st.covers(d.Start, d.End) {
		return fmt.Errorf("they do not have all keys from %q to %q", d.Start, d.End)
	}
	st.bound()
	var f kvpb.Figures
	for i := range st.pieces {
		if err := countPiece(ctx, db.eng, &st.pieces[i], d.Start, &f); err != nil {
			return err
		}
	}
	st.counters = counters{keys: f.Keys, bytes: f.Bytes}
	var err error
	st.openTxns, err = countOpen(db.eng, &st.layout)
	return err
}
