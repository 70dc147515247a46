package adapter

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// The Handle methods pass a peer's message to Raft without blocking. Unless they return an error, they
// call reply once, from another goroutine.

// AppendRequest is a leader's AppendEntries.
type AppendRequest = raft.AppendEntriesRequest

// HandleAppend passes on entries or a heartbeat. bytes is the size of the message.
func (i *Instance) HandleAppend(e wire.Envelope, m *AppendRequest, bytes int, reply func([]byte, error)) error {
	m.RPCHeader = headerOf(e)
	return deliverAppend(i, m, bytes, func(data []byte, err error) {
		if err == nil && i.log.own.running() != nil {
			// The answer may cover entries from when this replica led, which are not on disk yet.
			data, err = nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeUnknown, "replica %s still writes its log", i.id)
		}
		var resp raft.AppendEntriesResponse
		if err != nil || bytes < delayedBytesMin || DecodeAppendResponse(data, &resp) != nil || !resp.Success {
			reply(data, err)
			return
		}
		i.delayed.after(applyFirst(m), func() {
			if i.transport.Replica.Mute() {
				reply(nil, MuteError(i.id))
			} else {
				reply(data, nil)
			}
		})
	})
}

// HandleVote passes on a request for a vote. members is the newest configuration. The library refuses votes while it
// knows a leader, and may take three timeouts to forget a silent one. leaderSilent skips that check.
func (i *Instance) HandleVote(e wire.Envelope, b wire.Ballot, members []kv.Member, leaderSilent bool, reply func([]byte, error)) error {
	return i.deliver(&raft.RequestVoteRequest{
		RPCHeader: voteHeader(e, members, b.Transfer),
		Term:      b.Term, LastLogIndex: b.LastIndex, LastLogTerm: b.LastTerm, LeadershipTransfer: b.Transfer || leaderSilent,
	}, 0, reply)
}

// HandlePreVote is HandleVote for a pre-vote. There, only a request from the known leader's address passes the check.
func (i *Instance) HandlePreVote(e wire.Envelope, b wire.Ballot, members []kv.Member, leaderSilent bool, reply func([]byte, error)) error {
	h := preVoteHeader(e, members)
	if leader, known := i.Leader(); known && leaderSilent {
		h.Addr = []byte(raftAddress(leader))
	}
	return i.deliver(&raft.RequestPreVoteRequest{RPCHeader: h, Term: b.Term, LastLogIndex: b.LastIndex, LastLogTerm: b.LastTerm}, 0, reply)
}

// HandleTimeoutNow passes on a leader's request to start an election.
func (i *Instance) HandleTimeoutNow(e wire.Envelope, reply func([]byte, error)) error {
	return i.deliver(&raft.TimeoutNowRequest{RPCHeader: headerOf(e)}, 0, reply)
}

// NoteCommit tells a follower that the entry at an index is committed, in the name of the leader of that
// entry's term. The message is dropped if Raft is busy.
func (i *Instance) NoteCommit(leader kv.ServerID, term, index uint64) {
	m := &raft.AppendEntriesRequest{
		RPCHeader: headerOf(wire.Envelope{From: leader}),
		Term:      term, PrevLogEntry: index, PrevLogTerm: term, LeaderCommitIndex: index,
	}
	_ = i.inbox.deliver(m, 0, func(any, error) {})
}

// deliver hands a message to Raft, and the encoded response to reply.
func (i *Instance) deliver(message any, bytes int, reply func([]byte, error)) error {
	return i.inbox.deliver(message, bytes, func(resp any, err error) {
		switch {
		case i.transport.Replica.Mute(): // it may have become so meanwhile
			reply(nil, MuteError(i.id))
		case err != nil:
			reply(nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeUnknown, "replica %s: %w", i.id, err))
		default:
			reply(encodeResponse(resp), nil)
		}
	})
}

func encodeResponse(resp any) []byte {
	switch r := resp.(type) {
	case *raft.AppendEntriesResponse:
		return EncodeAppendResponse(r)
	case *raft.RequestVoteResponse:
		return wire.EncodeVote(r.Term, r.Granted)
	case *raft.RequestPreVoteResponse:
		return wire.EncodeVote(r.Term, r.Granted)
	default:
		return []byte{wire.Format}
	}
}

// MuteError is the only response of a mute replica (R12, R13).
func MuteError(id kv.ServerID) *kv.Error {
	return withShard(id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s is mute", id))
}

// headerOf returns the library's header for a message from a peer. The mesh has authenticated
// the sender.
func headerOf(e wire.Envelope) raft.RPCHeader {
	id := []byte(e.From.String())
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
func unknownVoter(candidate kv.ServerID, members []kv.Member) bool {
	return !slices.Contains(members, kv.Member{ID: candidate, Voter: true})
}

// voteHeader is headerOf for a vote request: without an id, the library skips its check. The
// check stays for a candidate that stands while a leader is in office, after a leadership
// transfer or because it saw the leader's process exit: a removed replica that has not heard of
// its removal could otherwise disrupt the shard.
func voteHeader(e wire.Envelope, members []kv.Member, overLeader bool) raft.RPCHeader {
	h := headerOf(e)
	if unknownVoter(e.From, members) && !overLeader {
		h.ID = nil
	}
	return h
}

// preVoteHeader is headerOf for a pre-vote request. There the library always checks the id and
// uses it for nothing else (the candidate is taken from the address), so it gets the id of some
// voter. A pre-vote commits the voter to nothing.
func preVoteHeader(e wire.Envelope, members []kv.Member) raft.RPCHeader {
	h := headerOf(e)
	if !unknownVoter(e.From, members) {
		return h
	}
	for _, m := range members {
		if m.Voter {
			h.ID = []byte(raftID(m.ID))
		}
	}
	return h
}
