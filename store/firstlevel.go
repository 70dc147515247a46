package store

import (
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// The release of kv.Level1 applied entries of kv.EntryFormatPlain by other rules than later ones:
//
//   - It dated every request by its time of issue, and refused it only below the request floor.
//   - It did not keep floors.collected.
//
// After an upgrade, one replica may have applied an entry with that release, and another applies
// it with this one. Both must compute the same. So a state that the old release wrote keeps the old
// rules, and the old layout of its record, until the first entry of a later format. A leader of this
// release begins its term with such an entry.

// OpenFirstLevel is OpenInitial for a replica that a release of kv.Level1 created. That release may
// have ended before the replica's state reached the disk.
func (db *DB) OpenFirstLevel(shard kv.ShardID, initial *kvpb.ShardDescriptor, config []byte) (*Replica, error) {
	return db.openReplica(shard, origin{initial, config, true})
}

// assumeCollected sets floors.collected to its upper bound: only changes below the horizon are
// ever removed.
func (s *state) assumeCollected() {
	s.floors.collected = max(s.floors.horizon, 1) - 1
}

// datedByShard reports whether a request is remembered from the shard's time on, instead of its
// time of issue.
func (s *state) datedByShard(q *kvpb.RequestID) bool { return q.Fingerprint != 0 && !s.firstLevel }

// decodeState reads what appendState wrote; it copies.
//
// The record of kv.Level1 has the same format byte as its successor, and one number less. Almost
// always only one layout can be read to its end. A prepared split at an unusual key can make both
// readable, but then the wrong one has its numbers in the wrong fields.
func decodeState(content []byte, withPlacement bool) (*state, error) {
	s, err := decodeLayout(content, withPlacement, false)
	if err == nil && s.plausible() || len(content) == 0 || content[0] != stateFormatPlain {
		return s, err
	}
	old, oldErr := decodeLayout(content, withPlacement, true)
	if oldErr != nil || err == nil && !old.plausible() {
		return s, err
	}
	old.assumeCollected()
	return old, nil
}

// plausible reports whether neighbouring numbers of a state's record agree with each other.
func (s *state) plausible() bool {
	p := &s.prepared
	return s.floors.collected <= s.floors.horizon && s.counters.keys <= s.counters.bytes &&
		(p.index == 0) == (len(p.key) == 0) && p.index <= s.applied.Index && (p.index == 0 || s.owns(p.key)) &&
		(s.frozen.index == 0) == (s.frozen.into == 0) && (s.absorbed == 0) == (s.absorbedAt == 0) &&
		s.refused <= s.desc.Generation
}
