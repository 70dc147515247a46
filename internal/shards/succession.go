package shards

import (
	"bytes"
	"context"
	"errors"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
)

const (
	// versionLead is how far a successor's first version is above the clock and every version known
	// here, so that it is above those that the lost replicas have assigned.
	versionLead = 10_000 // milliseconds
	// generationLead is above the number of changes of its range that a shard can have made without
	// the meta shard knowing.
	generationLead = 16
)

// Recover implements placement.Actions. The successor has its own id, so that the lost replicas
// cannot outvote it if they return.
func (a controlActions) Recover(ctx context.Context, o placement.RecoverOrder) error {
	id := kv.ServerID{Node: a.set.self, Shard: o.Successor, Incarnation: 1}
	d, err := a.set.db.ReplicaDescriptor(o.Successor)
	if errors.Is(err, store.ErrNoReplica) {
		d, err = a.succeed(ctx, o, id)
	}
	if err != nil {
		return err
	}
	// Listed before the flush, because what is destroyed below must be absorbed on disk: a merge may
	// be applied meanwhile.
	lost, err := a.set.db.Absorbed()
	if err == nil {
		err = a.set.db.Flush()
	}
	if err == nil {
		err = a.set.shapes.adopt(o.Successor, d)
	}
	if err != nil {
		return err
	}
	for _, shard := range lost {
		err = errors.Join(err, a.set.shapes.absorbed(shard))
	}
	if err != nil {
		return err
	}
	r, ok := a.set.host.Replica(o.Successor)
	if !ok {
		return conflict(o.Successor, "this node has had a replica of it")
	}
	return r.StandUntilLed(ctx)
}

// succeed makes the successor's state, and returns its descriptor.
func (a controlActions) succeed(ctx context.Context, o placement.RecoverOrder, id kv.ServerID) (*kvpb.ShardDescriptor, error) {
	members := []kv.Member{{ID: id, Voter: true}}
	s := store.Successor{
		Descriptor: &kvpb.ShardDescriptor{
			Shard: uint64(o.Successor), Generation: o.Lost.GetGeneration(), Start: o.Lost.GetStart(), End: o.Lost.GetEnd(), Replicas: kv.DescribeMembers(members),
		},
		Config: raftnode.EncodeMembers(members),
		After:  kv.VersionAt(a.set.now().UnixMilli()),
	}
	if !o.Empty {
		if err := a.inherit(ctx, kv.ShardID(o.Lost.GetShard()), &s); err != nil {
			return nil, err
		}
	}
	s.Descriptor.Generation += generationLead
	for _, r := range a.set.host.Replicas() {
		s.After = max(s.After, r.Machine().Applied().Ceiling)
	}
	s.After += kv.VersionAt(versionLead)
	a.set.log.Warn("continuing a shard that has lost its majority", "shard", o.Lost.GetShard(), "as", o.Successor, "empty", o.Empty)
	return s.Descriptor, a.set.db.Succeed(ctx, s)
}

// inherit adds the replicas here that have the keys of a lost shard, and ends their Raft groups. The
// meta shard may not know the last change of its range, and the replica here may lack one. So the
// rest of its keys can be in a shard that it had just split off, or was about to absorb.
func (a controlActions) inherit(ctx context.Context, shard kv.ShardID, s *store.Successor) error {
	for d := s.Descriptor; ; {
		r, m, err := a.replica(shard)
		if err != nil {
			return err
		}
		if err := r.Conclude(ctx); err != nil {
			return err
		}
		here := m.Descriptor()
		if here.Generation > d.Generation && endsBefore(d.End, here.End) {
			d.End = here.End
		}
		d.Generation = max(d.Generation, here.Generation)
		s.Of = append(s.Of, shard)
		if !endsBefore(here.End, d.End) {
			return nil
		}
		if shard = a.beginningAt(here.End); shard == 0 {
			return conflict(kv.ShardID(here.Shard), "this node has its keys up to %q only, not up to %q: recover it offline (quorate recover)", here.End, d.End)
		}
	}
}

// endsBefore compares the ends of ranges.
func endsBefore(a, b []byte) bool {
	return len(a) > 0 && (len(b) == 0 || bytes.Compare(a, b) < 0)
}

// beginningAt returns the newest shard that begins at a key and has a replica here, 0 if there is
// none.
func (a controlActions) beginningAt(key []byte) (shard kv.ShardID) {
	generation := uint64(0)
	for _, r := range a.set.host.Replicas() {
		m, ok := r.Machine().(Machine)
		if !ok {
			continue
		}
		if d := m.Descriptor(); bytes.Equal(d.Start, key) && d.Generation >= generation {
			shard, generation = r.ID().Shard, d.Generation
		}
	}
	return shard
}
