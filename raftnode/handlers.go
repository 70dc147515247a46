package raftnode

import (
	"errors"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// handle registers the host with the mesh.
func (h *Host) handle() {
	for method, handler := range map[peer.Method]peer.Handler{
		peer.MethodTerms:         h.handleProbes,
		wire.MethodBeats:         h.handleBeats,
		peer.MethodClock:         h.handleClock,
		peer.MethodRepair:        h.handleRepair,
		peer.MethodLogEnd:        h.addressed((*Replica).handleLogEnd),
		peer.MethodAppendEntries: h.addressed((*Replica).handleAppend),
		wire.MethodAppendPart:    h.shared.links.Assemble(h.addressed((*Replica).handleAppend)),
		peer.MethodRequestVote:   h.addressed((*Replica).handleVote),
		peer.MethodPreVote:       h.addressed((*Replica).handlePreVote),
		peer.MethodTimeoutNow:    h.addressed((*Replica).handleTimeoutNow),
		peer.MethodSnapshotChunk: h.addressed((*Replica).handleChunk),
		peer.MethodReadIndex:     h.addressed((*Replica).handleReadIndex),

		peer.MethodLogNeeded:        h.addressed((*Replica).handleLogNeeded),
		peer.MethodKeepImage:        h.addressed((*Replica).handleKeepImage),
		peer.MethodSnapshotPosition: h.addressed((*Replica).handlePosition),
	} {
		h.opts.Mesh.Handle(method, plantHandler(h, method, handler))
	}
	h.opts.Mesh.OnUnreachable(h.unreachable)
	if relay, ok := h.opts.Mesh.(*peer.Relay); ok {
		relay.OnSilent(h.silent)
	}
}

// replicaHandler decodes a message and ensures that it is answered, or returns an error as the
// answer. It does not block.
type replicaHandler func(r *Replica, e wire.Envelope, in *wire.Reader, reply func([]byte, error)) error

// addressed returns a mesh handler for messages between replicas. Only the addressed replica
// receives the message (R1), and a mute one does not answer (R12, R13).
func (h *Host) addressed(handler replicaHandler) peer.Handler {
	return func(from kv.NodeID, req []byte, reply func([]byte, error)) {
		in := wire.NewReader(req)
		e := in.Envelope()
		if in.Failed || e.From.Node != from || e.From.Shard != e.To.Shard || e.From.Incarnation == 0 {
			reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed message from node %s", from))
			return
		}
		r, err := h.addressee(e)
		if err == nil {
			err = handler(r, e, in, reply)
		}
		if err != nil {
			reply(nil, kv.AsError(err))
		}
	}
}

// addressee returns the replica that may receive a message.
func (h *Host) addressee(e wire.Envelope) (*Replica, error) {
	if ended := h.opts.Ended; ended != nil && ended(e.To.Shard) {
		// The sender may not know it yet, and gives up.
		return nil, kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "shard %s was replaced by another one", e.To.Shard)
	}
	r, ok := h.Replica(e.To.Shard)
	if !ok || r.id != e.To {
		return nil, kv.Errorf(kv.CodeNoReplica, kv.OutcomeNotApplied, "node %s does not hold %s", h.opts.Node, e.To)
	}
	return r, r.mayTalkTo(e.From.Node)
}

func malformed(err error) error { return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%w", err) }

func (r *Replica) handleAppend(e wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	bytes := len(in.Rest)
	m, err := adapter.DecodeAppend(in, e)
	if err != nil {
		return malformed(err)
	}
	if len(m.Entries) > 0 {
		if r.standing.get().MayAppend(r.host.logs.exhausted) != standing.Allowed {
			return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s has stopped at damaged data, and its log is full", r.id)
		}
		if err := r.store.roomFor(m); err != nil {
			return err
		}
	}
	inst := r.inst.Load()
	if inst == nil {
		return r.errStopped()
	}
	return inst.HandleAppend(e, m, bytes, reply)
}

// mayVote refuses votes of a replica that has a state or a log, but no configuration: it is
// damaged, or about to be replaced. A replica with neither may vote (R3), as after a split that
// its node missed. Otherwise the loss of one other member could leave the new shard without a
// leader for good. This is safe:
//
//   - It has acknowledged no entry, so each acknowledged entry is on a majority of the other
//     voters. A candidate that wins with its vote also needs the vote of a server of that
//     majority, or belongs to it, and so has the entry.
//   - A shard's initial state is in no log, but no server stands without it: only that state, or a
//     later one, contains a configuration.
//   - It votes once in a term: the library stores a vote before it answers, and a replica that was
//     destroyed and created again is another server (R1).
func (r *Replica) mayVote() error {
	if len(r.members()) > 0 || r.Blank() {
		return nil
	}
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s has no configuration and does not vote", r.id)
}

// logEndOf returns where the candidate's log ends.
func logEndOf(b wire.Ballot) standing.Position {
	return standing.Position{Term: b.LastTerm, Index: b.LastIndex}
}

func (r *Replica) handleVote(e wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	b, err := in.Ballot()
	if err != nil {
		return malformed(err)
	}
	if err := errors.Join(r.mayVote(), r.refusal(r.standing.get().MayVoteFor(logEndOf(b), b.Term))); err != nil {
		return err
	}
	inst := r.inst.Load()
	if inst == nil {
		return r.errStopped()
	}
	_, left := leaderTimeout(r, inst)
	silent := left <= 0
	return inst.HandleVote(e, b, r.members(), silent, onRefusal(reply, func() { refusedVote(r, inst, e.From, b, silent) }))
}

func (r *Replica) handlePreVote(e wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	b, err := in.Ballot()
	if err != nil {
		return malformed(err)
	}
	if err := errors.Join(r.mayVote(), r.refusal(r.standing.get().MayPreVoteFor(logEndOf(b)))); err != nil {
		return err
	}
	inst := r.inst.Load()
	if inst == nil {
		return r.errStopped()
	}
	leader, left := leaderTimeout(r, inst)
	members, term, silent := r.members(), inst.Term(), left <= 0
	if silent && b.Term > term && couldWinWith(r, e.From) {
		// Only an older log is refused then. The two replicas are a majority without a leader, and this one can win.
		reply = onRefusal(reply, func() { refusedPreVote(r, inst, leader, term, b) })
	}
	if e.From == leader && b.Term > term {
		r.vacatedTerm.Store(term)
	}
	return inst.HandlePreVote(e, b, members, silent, reply)
}

// onRefusal returns a reply that also calls f if the response refuses a vote.
func onRefusal(reply func([]byte, error), f func()) func([]byte, error) {
	return func(resp []byte, err error) {
		if _, granted, malformed := wire.DecodeVote(resp); malformed == nil && !granted {
			f()
		}
		reply(resp, err)
	}
}

// handleTimeoutNow starts an election at a leader's request. A replica without a vote, that does
// not know the sender, or whose node is about to stop, does not stand.
func (r *Replica) handleTimeoutNow(e wire.Envelope, _ *wire.Reader, reply func([]byte, error)) error {
	if r.host.leaving.Load() {
		return errHostClosing(r.id.Node)
	}
	if m, ok := r.member(r.id); !ok || !m.Voter {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "replica %s has no vote", r.id)
	}
	if applyHangs(r) {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s applies no entries", r.id)
	}
	if _, ok := r.member(e.From); !ok {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "replica %s does not know %s", r.id, e.From)
	}
	if err := r.refusal(r.standing.get().MayCampaign()); err != nil {
		return err
	}
	inst := r.inst.Load()
	if inst == nil {
		return r.errStopped()
	}
	return inst.HandleTimeoutNow(e, reply)
}

func (r *Replica) handleChunk(_ wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	c, err := decodeChunk(in)
	if err != nil {
		return malformed(fmt.Errorf("from a leader: %w", err))
	}
	r.receiveChunk(c, func(a chunkAnswer, err error) {
		if err != nil {
			reply(nil, kv.AsError(err))
			return
		}
		reply(a.encode(), nil)
	})
	return nil
}
