package shards

import (
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

// reconcile finishes what a crash interrupted, before any replica is opened: it removes the
// Raft side of an absorbed shard, and the state of a destroyed replica.
func (s *Set) reconcile() error {
	records, err := s.logs.Records()
	if err != nil {
		return err
	}
	living, dead := map[kv.ShardID]bool{}, map[kv.ShardID]bool{}
	for _, r := range records {
		living[r.ID.Shard], dead[r.ID.Shard] = !r.Tombstone, r.Tombstone
	}
	absorbed, err := s.db.Absorbed()
	if err != nil {
		return err
	}
	for _, shard := range absorbed {
		s.log.Info("destroying the replica of a shard that was absorbed", "shard", shard)
		if living[shard] {
			if err := s.logs.Tombstone(shard); err != nil {
				return err
			}
		}
		if err := s.db.ForgetAbsorbed(shard); err != nil {
			return err
		}
	}
	states, err := s.db.Replicas()
	if err != nil {
		return err
	}
	for _, shard := range states {
		if dead[shard] {
			s.log.Info("removing the state of a replica that was destroyed", "shard", shard)
			if err := s.db.DropReplica(shard); err != nil {
				return err
			}
		}
	}
	return nil
}

// adoptChildren creates the replicas of children whose split was interrupted by a crash: their
// state is on disk, but they have no record. All other replicas get their record first. If one of
// these has lost it with the end of the Raft log store, its state is removed unless this node is a
// member by that state. The control plane then creates the replica anew, and what it had promised
// is still known (protocols.md rule 16: a log cut short does not lead).
func (s *Set) adoptChildren() error {
	states, err := s.db.Replicas()
	if err != nil {
		return err
	}
	for _, shard := range states {
		if _, known := s.logs.MaxIncarnation(shard); known {
			continue
		}
		d, err := s.db.ReplicaDescriptor(shard)
		switch {
		case err != nil:
		case meta.ReplicaOf(d, uint64(s.self)) == nil:
			s.log.Error("a replica has no record in the Raft log store, which was damaged while the node was down; removing its state", "shard", shard)
			err = s.db.DropReplica(shard)
		default:
			s.log.Info("creating the replica of a shard whose split was interrupted", "shard", shard)
			err = s.shapes.adopt(shard, d)
		}
		if err != nil {
			return fmt.Errorf("create the replica of shard %s from its state: %w", shard, err)
		}
	}
	return nil
}
