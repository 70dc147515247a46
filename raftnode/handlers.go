package raftnode

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/planted"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// handle registers the host with the mesh.
func (h *Host) handle() {
	m := h.opts.Mesh
	m.Handle(peer.MethodTerms, h.handleTerms)
	m.Handle(peer.MethodClock, h.handleClock)
	m.Handle(peer.MethodRepair, h.handleRepair)
	m.Handle(peer.MethodLogEnd, h.addressed((*Replica).handleLogEnd))
	m.Handle(peer.MethodAppendEntries, h.addressed((*Replica).handleAppend))
	m.Handle(peer.MethodRequestVote, h.plantedVotes(h.addressed((*Replica).handleVote)))
	m.Handle(peer.MethodPreVote, h.plantedVotes(h.addressed((*Replica).handlePreVote)))
	m.Handle(peer.MethodTimeoutNow, h.addressed((*Replica).handleTimeoutNow))
	m.Handle(peer.MethodSnapshotChunk, h.addressed((*Replica).handleChunk))
	m.Handle(peer.MethodReadIndex, h.addressed(func(r *Replica, e envelope, in *wireReader, reply func([]byte, error)) error {
		term := in.uvarint()
		if err := in.done("question for an index"); err != nil {
			return malformed(err)
		}
		r.handleReadIndex(e.from, term, reply)
		return nil
	}))
	m.OnUnreachable(h.unreachable)
	if relay, ok := m.(*peer.Relay); ok {
		relay.OnSilent(h.silent)
	}
}

// replicaHandler decodes a message and ensures that it is answered, or returns an error as the
// answer. It does not block.
type replicaHandler func(r *Replica, e envelope, in *wireReader, reply func([]byte, error)) error

// addressed returns a mesh handler for messages between replicas. Only the addressed replica
// receives the message (R1), and a mute one does not answer (R12, R13).
func (h *Host) addressed(handler replicaHandler) peer.Handler {
	return func(from kv.NodeID, req []byte, reply func([]byte, error)) {
		in := &wireReader{rest: req}
		e := in.envelope()
		if in.failed || e.from.Node != from || e.from.Shard != e.to.Shard || e.from.Incarnation == 0 {
			reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed message from node %s", from))
			return
		}
		r, ok := h.Replica(e.to.Shard)
		if ended := h.opts.Ended; ended != nil && ended(e.to.Shard) {
			// The sender may not know it yet, and gives up.
			reply(nil, kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "shard %s was replaced by another one", e.to.Shard))
			return
		}
		if !ok || r.id != e.to {
			reply(nil, kv.Errorf(kv.CodeNoReplica, kv.OutcomeNotApplied, "node %s does not hold %s", h.opts.Node, e.to))
			return
		}
		err := r.mayTalkTo(from)
		if err == nil {
			err = handler(r, e, in, reply)
		}
		if err != nil {
			reply(nil, kv.AsError(err))
		}
	}
}

// toRaft hands a message to Raft and its answer, encoded, to reply.
func (r *Replica) toRaft(message any, bytes int, reply func([]byte, error), encode func(resp any) []byte) error {
	inst := r.inst.Load()
	if inst == nil {
		return r.errStopped()
	}
	return inst.inbox.deliver(message, bytes, func(resp any, err error) {
		switch {
		case r.standing.mute(): // it may have become so while Raft was at it
			reply(nil, r.errMute())
		case err != nil:
			reply(nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeUnknown, "replica %s: %w", r.id, err))
		default:
			reply(encode(resp), nil)
		}
	})
}

// headerOf returns the library's header for a message from a peer. The mesh has authenticated
// the sender.
func headerOf(e envelope) raft.RPCHeader {
	id := []byte(e.from.String())
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}
}

// unknownVoter reports whether a candidate is not a voter in the receiver's newest
// configuration. The library refuses such candidates, but that configuration may be older than
// the candidate's. Suppose that one of three voters lags and does not know that a fourth has
// replaced the first; then the second dies. Now only the fourth can lead, and it needs the vote
// of the third, which does not know it: the shard would have no leader for ever, although two
// of its three members are alive. In Raft, a server votes for any candidate whose log is as new
// as its own, and a candidate counts the votes of its own voters (Ongaro's thesis, 4.1). So the
// field that the library checks is left empty.
func (r *Replica) unknownVoter(candidate kv.ServerID) bool {
	m, ok := r.member(candidate)
	return !ok || !m.Voter
}

// voteHeader is headerOf for a vote request: without an id, the library skips its check. The
// check stays for a candidate that stands while a leader is in office, after a leadership
// transfer or because it saw the leader's process exit: a removed replica that has not heard of
// its removal could otherwise disrupt the shard.
func (r *Replica) voteHeader(e envelope, overLeader bool) raft.RPCHeader {
	h := headerOf(e)
	if r.unknownVoter(e.from) && !overLeader {
		h.ID = nil
	}
	return h
}

// preVoteHeader is headerOf for a pre-vote request. There the library always checks the id and
// uses it for nothing else (the candidate is taken from the address), so it gets the id of some
// voter. A pre-vote commits the voter to nothing.
func (r *Replica) preVoteHeader(e envelope) raft.RPCHeader {
	h := headerOf(e)
	if !r.unknownVoter(e.from) {
		return h
	}
	for _, m := range r.members() {
		if m.Voter {
			h.ID = []byte(raftID(m.ID))
		}
	}
	return h
}

func malformed(err error) error { return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%w", err) }

func (r *Replica) handleAppend(e envelope, in *wireReader, reply func([]byte, error)) error {
	bytes := len(in.rest)
	m, err := in.decodeAppend(e)
	if err != nil {
		return malformed(err)
	}
	if len(m.Entries) > 0 {
		if r.standing.get().MayAppend(r.host.logs.exhausted) != standing.Allowed {
			return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s has stopped at damaged data, and its log is full", r.id)
		}
		if err := r.roomFor(m); err != nil {
			return err
		}
	}
	m.RPCHeader = headerOf(e)
	if r.plantedFastPath(m, reply) {
		return nil
	}
	acknowledge := func(data []byte, err error) {
		if err == nil && r.store.own.running() != nil {
			// The answer may cover entries from when this replica led, which are not on disk yet.
			data, err = nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeUnknown, "replica %s still writes its log", r.id)
		}
		reply(data, err)
	}
	return r.toRaft(m, bytes, acknowledge, func(resp any) []byte {
		if planted.On(planted.StaleByHeartbeat) {
			r.fresh.note(readAnswer{asked: time.Now()})
		}
		return encodeAppendResponse(resp.(*raft.AppendEntriesResponse))
	})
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
	inst := r.inst.Load()
	if len(r.members()) > 0 || inst != nil && inst.raft.LastIndex() == 0 && r.machine.Applied().Index == 0 {
		return nil
	}
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s has no configuration and does not vote", r.id)
}

// end returns where the candidate's log ends.
func (b ballot) end() standing.Position {
	return standing.Position{Term: b.lastTerm, Index: b.lastIndex}
}

func (r *Replica) handleVote(e envelope, in *wireReader, reply func([]byte, error)) error {
	b, err := in.decodeBallot()
	if err != nil {
		return malformed(err)
	}
	if err := errors.Join(r.mayVote(), r.refusal(r.standing.get().MayVoteFor(b.end(), b.term))); err != nil {
		return err
	}
	m := &raft.RequestVoteRequest{
		RPCHeader: r.voteHeader(e, b.transfer), Term: b.term, LastLogIndex: b.lastIndex, LastLogTerm: b.lastTerm, LeadershipTransfer: b.transfer,
	}
	return r.toRaft(m, 0, reply, func(resp any) []byte {
		v := resp.(*raft.RequestVoteResponse)
		return encodeVote(v.Term, v.Granted)
	})
}

func (r *Replica) handlePreVote(e envelope, in *wireReader, reply func([]byte, error)) error {
	b, err := in.decodeBallot()
	if err != nil {
		return malformed(err)
	}
	if err := errors.Join(r.mayVote(), r.refusal(r.standing.get().MayPreVoteFor(b.end()))); err != nil {
		return err
	}
	m := &raft.RequestPreVoteRequest{RPCHeader: r.preVoteHeader(e), Term: b.term, LastLogIndex: b.lastIndex, LastLogTerm: b.lastTerm}
	return r.toRaft(m, 0, reply, func(resp any) []byte {
		v := resp.(*raft.RequestPreVoteResponse)
		return encodeVote(v.Term, v.Granted)
	})
}

// handleTimeoutNow starts an election at a leader's request. A replica without a vote, that does
// not know the sender, or whose node is about to stop, does not stand.
func (r *Replica) handleTimeoutNow(e envelope, _ *wireReader, reply func([]byte, error)) error {
	if r.host.leaving.Load() {
		return errHostClosing(r.id.Node)
	}
	if m, ok := r.member(r.id); !ok || !m.Voter {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "replica %s has no vote", r.id)
	}
	if _, ok := r.member(e.from); !ok {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "replica %s does not know %s", r.id, e.from)
	}
	if err := r.refusal(r.standing.get().MayCampaign()); err != nil {
		return err
	}
	m := &raft.TimeoutNowRequest{RPCHeader: headerOf(e)}
	return r.toRaft(m, 0, reply, func(any) []byte { return []byte{wireFormat} })
}

func (r *Replica) handleChunk(_ envelope, in *wireReader, reply func([]byte, error)) error {
	c, err := in.decodeChunk()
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
