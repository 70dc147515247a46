package raftnode

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Failure returns why the replica has stopped for good, "" if it has not. It is cheaper than Status.
func (r *Replica) Failure() string {
	if cause := r.failure(); cause != nil && !r.gone() {
		return cause.Error()
	}
	return ""
}

// Status returns the replica's view of itself and its shard.
func (r *Replica) Status() kv.ReplicaStatus {
	s := kv.ReplicaStatus{
		ID:           r.id,
		Role:         kv.RoleStopped,
		Members:      append([]kv.Member(nil), r.members()...),
		AppliedIndex: r.machine.Applied().Index,
		Received:     r.received.Load(),
		Failure:      r.Failure(),
	}
	s.Problem = r.problem()
	inst := r.inst.Load()
	if inst == nil {
		return s
	}
	s.Term = inst.Term()
	s.LastIndex = inst.LastIndex()
	s.CommitIndex = inst.CommitIndex()
	aside := r.sidelined() // then the log may be out of reach
	if s.Leader, _ = r.servingLeader(); s.Leader == 0 && !aside {
		if end, err := r.store.positionAt(s.LastIndex); err == nil {
			s.LastTerm = end.term
		}
	}
	switch s.Role = inst.Role(); s.Role {
	case kv.RoleLeader:
		_, _, ready := r.ready()
		s.LeaderReady = ready && !aside
		if s.LeaderReady {
			s.Lags = r.followers.lag.lags(r.others(), s.Term, time.Now())
		}
	case kv.RoleFollower:
		s.Role = kv.RoleLearner
		for _, m := range s.Members {
			if m.ID == r.id && m.Voter {
				s.Role = kv.RoleFollower
			}
		}
	}
	return s
}
