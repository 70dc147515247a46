package raftnode

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/quorate-db/quorate/kv"
)

// replicaSet is a host's replicas. Host.mu guards it.
type replicaSet struct {
	byShard map[kv.ShardID]*Replica
	sorted  []*Replica // nil after a change
}

// Create creates and starts a replica. It refuses (kv.CodeConflict) if this node has or had a
// replica of the shard with the same or a higher incarnation, so a server id is never used
// twice (protocols.md rule 1: server ids are used once). If it fails after the record was
// written, or the process ends, the same call or Open completes it.
func (h *Host) Create(ctx context.Context, record Record) error {
	if err := record.validate(h.opts.Node); err != nil {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "create a replica: %w", err)
	}
	unlock, err := h.lockChange(ctx, record.ID.Shard, len(record.Members) > 0)
	if err != nil {
		return err
	}
	defer unlock()
	if h.ctx.Err() != nil {
		return errHostClosing(h.opts.Node)
	}
	stored, exists, err := h.recordOf(record.ID.Shard)
	if err != nil {
		return fmt.Errorf("create %s: %w", record.ID, err)
	}
	if exists && stored.ID.Incarnation < record.ID.Incarnation && h.Incomplete(stored.ID) {
		if err := h.opts.Logs.Tombstone(stored.ID.Shard); err != nil { // it has never run
			return fmt.Errorf("create %s: %w", record.ID, err)
		}
		stored.Tombstone = true
	}
	if exists && (!stored.Tombstone || stored.ID.Incarnation >= record.ID.Incarnation) {
		_, runs := h.Replica(record.ID.Shard)
		if runs || stored.Tombstone || stored.ID != record.ID {
			return withShard(record.ID, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied,
				"create %s: this node has or had %s", record.ID, stored.ID))
		}
		if record, err = decodeRecord(stored.ID, stored.Data); err != nil {
			return err
		}
		return h.complete(record)
	}
	if exists && h.opts.Drop != nil { // Destroy may have stopped after writing the tombstone
		if err := h.opts.Drop(stored.ID); err != nil {
			return fmt.Errorf("create %s: drop the state of %s: %w", record.ID, stored.ID, err)
		}
	}
	if err := h.opts.Logs.PutRecord(StoredRecord{ID: record.ID, Data: record.encode()}); err != nil {
		return fmt.Errorf("create %s: %w", record.ID, err)
	}
	return h.complete(record)
}

// complete starts a replica that has a record.
func (h *Host) complete(record Record) error {
	err := h.start(record)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.incomplete[record.ID] = true
	} else {
		delete(h.incomplete, record.ID)
	}
	return err
}

// Incomplete reports whether Create has written the record of a replica, but could not start it. It
// has to be called again.
func (h *Host) Incomplete(id kv.ServerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.incomplete[id]
}

func (h *Host) recordOf(shard kv.ShardID) (StoredRecord, bool, error) {
	if logs, ok := h.opts.Logs.(*NodeLogs); ok {
		if _, known := logs.MaxIncarnation(shard); !known {
			return StoredRecord{}, false, nil // without copying thousands of records
		}
	}
	records, err := h.opts.Logs.Records()
	at := slices.IndexFunc(records, func(r StoredRecord) bool { return r.ID.Shard == shard })
	if err != nil || at < 0 {
		return StoredRecord{}, false, err
	}
	return records[at], true, nil
}

// Destroy stops a replica and durably marks it as destroyed before it removes anything; then
// Options.Drop removes the data of its machine. The caller must know from the shard's own
// configuration that the replica is no longer a member (protocols.md rule 2: peers never create
// replicas). It is no error if the replica does not exist, or if another incarnation does.
// After an error, Destroy must be repeated.
func (h *Host) Destroy(ctx context.Context, id kv.ServerID) error {
	unlock, err := h.lockChange(ctx, id.Shard, false)
	if err != nil {
		return err
	}
	defer unlock()
	stored, exists, err := h.recordOf(id.Shard)
	if err != nil {
		return fmt.Errorf("destroy %s: %w", id, err)
	}
	if !exists || stored.ID != id {
		return nil
	}
	if r, runs := h.Replica(id.Shard); runs {
		if err := r.close(ctx); err != nil {
			return fmt.Errorf("destroy %s: %w", r.id, err)
		}
	}
	if !stored.Tombstone {
		if err := h.opts.Logs.Tombstone(id.Shard); err != nil {
			return fmt.Errorf("destroy %s: %w", stored.ID, err)
		}
	}
	h.mu.Lock()
	delete(h.replicas.byShard, id.Shard)
	h.replicas.sorted = nil
	delete(h.incomplete, id)
	h.mu.Unlock()
	h.marks.change(id, func(k *mark) { *k = destroyedNow() })
	h.marks.save()
	if err := h.opts.FS.RemoveAll(h.filesOf(stored.ID).dir); err != nil {
		h.log.Warn("could not remove the snapshots of a destroyed replica", "replica", stored.ID.String(), "err", err)
	}
	if h.opts.Drop == nil {
		return nil
	}
	// Before a later incarnation can be created, which must not find this state.
	if err := h.opts.Drop(stored.ID); err != nil {
		return fmt.Errorf("drop the state of %s: %w", stored.ID, err)
	}
	return nil
}

// createsMax bounds the initial replicas that are created at once. They share their flushes.
const createsMax = 64

// changeLock orders the creation and destruction of replicas.
type changeLock struct {
	slots  *semaphore.Weighted
	shards map[kv.ShardID]bool // those that are changing; Host.mu guards it
}

// lockChange admits one Create or Destroy at a time. Only initial replicas of different shards, which
// depend on no other state, are created concurrently.
func (h *Host) lockChange(ctx context.Context, shard kv.ShardID, initial bool) (unlock func(), err error) {
	weight := int64(createsMax)
	if initial {
		weight = 1
	}
	if err := h.changes.slots.Acquire(ctx, weight); err != nil {
		return nil, h.errChanging(shard, err)
	}
	h.mu.Lock()
	busy := h.changes.shards[shard]
	h.changes.shards[shard] = true
	h.mu.Unlock()
	if busy {
		h.changes.slots.Release(weight)
		return h.lockChange(ctx, shard, false)
	}
	return func() {
		h.mu.Lock()
		delete(h.changes.shards, shard)
		h.mu.Unlock()
		h.changes.slots.Release(weight)
	}, nil
}

func (h *Host) errChanging(shard kv.ShardID, err error) *kv.Error {
	e := kv.Errorf(kv.CodeTimeout, kv.OutcomeNotApplied, "node %s: another replica is being made or destroyed: %w", h.opts.Node, err)
	e.Shard = shard
	return e
}

// Replica returns this node's replica of a shard.
func (h *Host) Replica(shard kv.ShardID) (*Replica, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, ok := h.replicas.byShard[shard]
	return r, ok
}

// Replicas returns all replicas, ordered by shard.
func (h *Host) Replicas() []*Replica { return slices.Clone(h.sorted()) }

// sorted is Replicas for callers that do not change the result.
func (h *Host) sorted() []*Replica {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.replicas.sorted == nil {
		h.replicas.sorted = slices.AppendSeq(make([]*Replica, 0, len(h.replicas.byShard)), maps.Values(h.replicas.byShard))
		slices.SortFunc(h.replicas.sorted, func(a, b *Replica) int { return cmp.Compare(a.id.Shard, b.id.Shard) })
	}
	return h.replicas.sorted
}
