//go:build planted

package raftnode

import (
	"encoding/binary"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/planted"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// The fault of a process is planted before this runs.
func init() {
	switch {
	case planted.On(planted.ChildBeforeFlush):
		flushNewState = func(StateMachine) error { return nil }
	case planted.On(planted.CutBeforeFlush):
		flushForTruncation = func(StateMachine) error { return nil }
	case planted.On(planted.SuccessorWithoutRest):
		applyRest = func(*logStore) error { return nil }
	case planted.On(planted.VersionsByClock):
		learnVersions = func(v *versions, term uint64, applied kv.Applied) {
			if term != v.term {
				v.last, applied.LastVersion = 0, 0
			}
			v.learn(term, applied)
		}
	case planted.On(planted.ClosedForgotten):
		answerClosed = func(w *proposer, g *group) {
			w.answerClosed(g)
			w.versions.closed = 0
		}
	case planted.On(planted.ClosedInFlight):
		answerClosed = func(w *proposer, g *group) {
			last := w.versions.last
			w.versions.last = 0
			w.answerClosed(g)
			w.versions.last = last
		}
	}
}

// plantHost turns off the defences against a fault.
func plantHost(h *Host) {
	switch {
	case planted.On(planted.AckBeforeSync), planted.On(planted.VoteForgotten):
		for id, k := range h.marks.all {
			h.marks.all[id] = mark{destroyed: k.destroyed}
		}
	case planted.On(planted.StallIgnored):
		h.opts.Timing.WriteDeadline = 24 * time.Hour
	}
}

// plantHandler returns a handler that responds wrongly.
func plantHandler(h *Host, method peer.Method, handler peer.Handler) peer.Handler {
	return func(from kv.NodeID, req []byte, reply func([]byte, error)) {
		in := wire.NewReader(req)
		e := in.Envelope()
		switch {
		case planted.On(planted.RetiredVotes) && (method == peer.MethodRequestVote || method == peer.MethodPreVote):
			stored, ok, err := h.recordOf(e.To.Shard)
			if b, ballotErr := in.Ballot(); ok && err == nil && ballotErr == nil && stored.Tombstone && stored.ID == e.To {
				reply(wire.EncodeVote(b.Term, true), nil)
				return
			}
		case planted.On(planted.TwoConfirm) && method == peer.MethodReadIndex:
			if r, ok := h.Replica(e.To.Shard); ok {
				if inst, term, ready := r.ready(); ready && term == in.Uvarint() {
					reply(binary.AppendUvarint(binary.AppendUvarint([]byte{wire.Format}, inst.DurableCommitIndex()), term), nil)
					return
				}
			}
		case planted.On(planted.StaleByHeartbeat) && method == peer.MethodAppendEntries:
			if r, ok := h.Replica(e.To.Shard); ok {
				r.fresh.note(readAnswer{asked: time.Now()})
			}
		case planted.On(planted.StallIgnored) && method == peer.MethodTerms:
			h.disk.mu.Lock()
			h.disk.ended = time.Time{} // its speed is unknown, so it is not faster than another
			h.disk.mu.Unlock()
		}
		handler(from, req, reply)
	}
}

// plantRead confirms a leader's waiting reads without a quorum that responds after they began.
func plantRead(q *reader) {
	inst, term, leads := q.r.leading()
	verify := planted.On(planted.VerifyLeaderReads)
	if !leads || !verify && !(planted.On(planted.ReadWithoutQuorum) && q.r.readyTerm.Load() == term) {
		return
	}
	q.mu.Lock()
	round := q.next
	if q.current != nil || round == nil {
		q.mu.Unlock()
		return
	}
	q.current, q.next, round.start = round, nil, time.Now()
	q.mu.Unlock()
	answer := readAnswer{index: inst.DurableCommitIndex(), term: term, led: true}
	if verify {
		go func() { q.end(round, answer, inst.VerifyLeader()) }()
	} else {
		q.end(round, answer, nil)
	}
}
