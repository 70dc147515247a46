package raftnode

import (
	"errors"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// standAlone ends the log with a configuration that has this replica as its only voter,
// if Options.Alone asks for it. The replica is elected then and commits all that its log
// has. The entry is of a new term, so that nothing of the lost members' terms counts any
// more. A replica without any state is left as it is. It may be repeated.
func (s *logStore) standAlone() error {
	r := s.r
	if r.host.opts.Alone == nil {
		return nil
	}
	last, err := s.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	members, err := s.lastMembers(last)
	if err != nil || len(members) == 0 || len(members) == 1 && members[0] == (kv.Member{ID: r.id, Voter: true}) {
		return err
	}
	if err := r.host.opts.Alone(r.id, members); err != nil {
		return err
	}
	var l adapter.Entry
	if err := s.GetLog(last, &l); err != nil {
		return err
	}
	term, err := s.Term(adapter.KeyCurrentTerm)
	if err != nil {
		return err
	}
	term = max(term, l.Term) + 1
	err = s.SetUint64(adapter.KeyCurrentTerm, term)
	if err == nil {
		err = s.StoreLog(&adapter.Entry{
			Index: last + 1, Term: term, Type: adapter.EntryConfiguration, Data: EncodeMembers([]kv.Member{{ID: r.id, Voter: true}}),
		})
	}
	if err != nil {
		return fmt.Errorf("replica %s: make it the only voter: %w", r.id, err)
	}
	return nil
}

// lastMembers returns the newest configuration in the log, or else that of the state.
func (s *logStore) lastMembers(last uint64) ([]kv.Member, error) {
	applied := s.r.machine.Applied()
	config := applied.Config
	for index := last; index > applied.Index; index-- {
		var l adapter.Entry
		if err := s.GetLog(index, &l); errors.Is(err, adapter.ErrNoEntry) {
			break
		} else if err != nil {
			return nil, err
		}
		if l.Type == adapter.EntryConfiguration {
			config = l.Data
			break
		}
	}
	if len(config) == 0 {
		return nil, nil
	}
	return DecodeMembers(s.r.id.Shard, config)
}

// Blank reports whether the replica runs without having ever received anything: neither
// members nor entries.
func (r *Replica) Blank() bool {
	inst := r.inst.Load()
	return inst != nil && inst.LastIndex() == 0 && r.machine.Applied().Index == 0
}
