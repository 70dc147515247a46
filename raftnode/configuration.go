package raftnode

import (
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// EncodeMembers encodes a configuration in the form of kv.Entry.Config and kv.Applied.Config,
// for a machine that does not start from a log.
func EncodeMembers(members []kv.Member) []byte { return adapter.EncodeMembers(members) }

// DecodeMembers reads the configuration that a shard's machine keeps.
func DecodeMembers(shard kv.ShardID, config []byte) ([]kv.Member, error) {
	return adapter.DecodeMembers(shard, config)
}

// members returns the newest configuration, committed or not. It must not be changed. Without a
// running Raft it is the last known one.
func (r *Replica) members() []kv.Member {
	last := r.config.Load()
	if inst := r.inst.Load(); inst != nil {
		now, err := inst.Configuration()
		if err != nil {
			r.fail(replicaFailed, fmt.Errorf("configuration: %w", err))
		}
		if now != last && now != nil {
			r.config.Store(now)
		}
		last = now
	}
	if last == nil {
		return nil
	}
	return last.Members
}

func (r *Replica) member(id kv.ServerID) (kv.Member, bool) {
	for _, m := range r.members() {
		if m.ID == id {
			return m, true
		}
	}
	return kv.Member{}, false
}

func voters(members []kv.Member) int {
	n := 0
	for _, m := range members {
		if m.Voter {
			n++
		}
	}
	return n
}

// voterIDs returns the voters of the newest configuration.
func (r *Replica) voterIDs() (ids []kv.ServerID) {
	for _, m := range r.members() {
		if m.Voter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// appliedConfig is a configuration of the machine, decoded.
type appliedConfig struct {
	config  []byte
	members []kv.Member
}

// AppliedMembers returns the configuration that the machine has applied, and its index. Other than
// the newest one, it cannot be lost. It must not be changed.
func (r *Replica) AppliedMembers() ([]kv.Member, uint64, error) {
	applied := r.machine.Applied()
	if known := r.appliedConfig.Load(); known != nil && string(known.config) == string(applied.Config) {
		return known.members, applied.ConfigIndex, nil
	}
	members, err := DecodeMembers(r.id.Shard, applied.Config)
	if err != nil {
		return nil, 0, kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "replica %s: %w", r.id, err)
	}
	r.appliedConfig.Store(&appliedConfig{config: applied.Config, members: members})
	return members, applied.ConfigIndex, nil
}
