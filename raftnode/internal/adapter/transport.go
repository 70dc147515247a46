package adapter

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// transport is raft.Transport for one instance, over the node's mesh. Messages
// of all replicas to a peer share the mesh's connections.
type transport struct {
	Options
	owner  atomic.Pointer[Instance] // nil until it has started
	inbox  *inbox
	asleep sleepers
	open   pipelines
	stop   chan struct{} // closed when the instance stops, which ends all waits for answers

	replicated atomic.Pointer[time.Time] // see Instance.LastReplicated
	// superseded is a term of this leader in which a follower has reported a later one. The library steps down in
	// its main loop, which may be waiting for the disk. Heartbeats would keep the others from electing meanwhile.
	superseded atomic.Uint64
	declined   sync.Map // by follower: when it has returned an error for entries, as it does without room
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
)

// Consumer is where Raft reads its messages.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox.consumer }

// LocalAddr is the server id: the mesh finds nodes by theirs.
func (t *transport) LocalAddr() raft.ServerAddress { return raftAddress(t.ID) }

// EncodePeer returns the server id, which is also the address.
func (t *transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }

// DecodePeer is the inverse of EncodePeer.
func (t *transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler does nothing (R2): heartbeats go through the main loop like
// everything else. With the fast path, two leaders of one term were reproduced.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// call asks a peer and waits for the answer, the timeout, or the stop of the
// instance.
func (t *transport) call(m peer.Method, to kv.ServerID, req []byte, timeout time.Duration) ([]byte, error) {
	return t.await(func(done func([]byte, error)) { t.send(m, to, req, timeout, done) })
}

// send is call for callers that do not wait.
func (t *transport) send(m peer.Method, to kv.ServerID, req []byte, timeout time.Duration, done func([]byte, error)) {
	if err := t.maySend(to.Node); err != nil {
		done(nil, err)
		return
	}
	t.Mesh.Send(to.Node, m, req, time.Now().Add(timeout), done)
}

// maySend returns an error if no message may leave for a node.
func (t *transport) maySend(to kv.NodeID) error {
	if t.Replica.Mute() {
		return errMute
	}
	return t.Replica.MayTalkTo(to)
}

// callSoon is call for messages that are not urgent.
func (t *transport) callSoon(m peer.Method, to kv.ServerID, req []byte, timeout time.Duration) ([]byte, error) {
	if err := t.maySend(to.Node); err != nil {
		return nil, err
	}
	return t.await(func(done func([]byte, error)) {
		t.Gather.send(to.Node, heldMessage{t: t, method: m, req: req, timeout: timeout, done: done})
	})
}

func (t *transport) await(send func(done func([]byte, error))) ([]byte, error) {
	type answer struct {
		resp []byte
		err  error
	}
	ch := make(chan answer, 1)
	send(func(resp []byte, err error) { ch <- answer{resp, err} })
	select {
	case a := <-ch:
		if kv.CodeOf(a.err) == kv.CodeNotFound {
			t.Replica.Replaced()
		}
		return a.resp, a.err
	case <-t.stop:
		return nil, raft.ErrTransportShutdown
	}
}

func (t *transport) envelope(to raft.ServerID) (wire.Envelope, error) {
	id, err := kv.ParseServerID(string(to))
	return wire.Envelope{From: t.ID, To: id}, err
}

// AppendEntries sends a heartbeat, or an append outside a pipeline, and waits for the response.
func (t *transport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, m *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	e, err := t.envelope(id)
	if err != nil {
		return err
	}
	if m.Term == t.superseded.Load() {
		return raft.ErrLeadershipLost
	}
	if !IsHeartbeat(m) {
		return t.findMatch(e, m, resp)
	}
	t.asleep.awaitAwake(e.To, m.Term)
	send := t.call
	// The library asks for a heartbeat only after the answer to the last. If that is late already,
	// holding it back could let the follower time out.
	if wire.Within(t.Mesh, e.To.Node, t.Heartbeat/5) {
		send = t.callSoon
	}
	// A late response still shows that the follower is there, until the leader would step down.
	data, err := send(peer.MethodAppendEntries, e.To, t.encodeAppend(e, m), t.Heartbeat+t.Lateness(e.To.Node))
	if err != nil {
		return err
	}
	return DecodeAppendResponse(data, resp)
}

// encodeAppend encodes a message of the library. It withholds a commit index that counts on a copy of
// this leader that is not on disk yet, and one beyond the entries that the message proves to be the same
// on both sides: the follower may have others there, and would apply them.
func (t *transport) encodeAppend(e wire.Envelope, m *raft.AppendEntriesRequest) []byte {
	m.LeaderCommitIndex = min(durableIndex(&t.Log.own, m.LeaderCommitIndex), lastOf(m))
	return EncodeAppend(e, m)
}

// pause reports false if the instance stops meanwhile.
func (t *transport) pause(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-t.stop:
		return false
	}
}

// leads reports whether the instance still leads in a term and is not mute.
func (t *transport) leads(term uint64) bool {
	inst := t.Log.owner.Load()
	if inst == nil {
		return false
	}
	now, ok := inst.Leading()
	return ok && inst.transport == t && now == term && term != t.superseded.Load() && !t.Replica.Mute()
}

// RequestVote asks and waits.
func (t *transport) RequestVote(id raft.ServerID, _ raft.ServerAddress, m *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	b := wire.Ballot{Term: m.Term, LastIndex: m.LastLogIndex, LastTerm: m.LastLogTerm, Transfer: m.LeadershipTransfer}
	term, granted, err := t.ask(peer.MethodRequestVote, id, b)
	resp.Term, resp.Granted = term, granted
	return err
}

// RequestPreVote asks and waits.
func (t *transport) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, m *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	b := wire.Ballot{Term: m.Term, LastIndex: m.LastLogIndex, LastTerm: m.LastLogTerm}
	term, granted, err := t.ask(peer.MethodPreVote, id, b)
	resp.Term, resp.Granted = term, granted
	return err
}

// ask replaces the text of errors: the library counts a pre-vote whose error contains
// "unexpected command" as granted, and a peer must not be able to cause that.
func (t *transport) ask(m peer.Method, id raft.ServerID, b wire.Ballot) (term uint64, granted bool, err error) {
	e, err := t.envelope(id)
	if err = errors.Join(err, t.Replica.MayCampaign(b.Term, m == peer.MethodPreVote)); err != nil {
		return 0, false, err
	}
	if !t.awaitTurn(b.Transfer) {
		return b.Term, false, nil // this round has ended
	}
	data, err := t.call(m, e.To, wire.EncodeBallot(e, b), t.Election)
	if err != nil {
		return 0, false, fmt.Errorf("no vote from %s: %s", e.To, kv.CodeOf(err))
	}
	return wire.DecodeVote(data)
}

// awaitTurn reports whether a candidate may ask for votes (R20). Its timer is parked while it waits, or
// thousands of candidates would begin a new round each second.
func (t *transport) awaitTurn(urgent bool) bool {
	inst := t.owner.Load()
	if inst == nil || inst.Role() != kv.RoleCandidate {
		return false
	}
	turn := t.Replica.ElectionTurn(urgent)
	select {
	case <-turn:
	default:
		inst.parkCandidate()
	}
	select {
	case <-turn:
	case <-t.stop:
		return false
	}
	if inst.Role() != kv.RoleCandidate {
		return false
	}
	inst.Unpark() // the library starts the round's timer again
	return true
}

// TimeoutNow asks a follower to start an election.
func (t *transport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	e, err := t.envelope(id)
	if err != nil {
		return err
	}
	_, err = t.call(peer.MethodTimeoutNow, e.To, e.Append(nil), t.Election)
	return err
}

// InstallSnapshot has the replica send a state.
func (t *transport) InstallSnapshot(id raft.ServerID, _ raft.ServerAddress, m *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	e, err := t.envelope(id)
	if err != nil {
		return err
	}
	inst := t.owner.Load()
	if inst == nil {
		return raft.ErrTransportShutdown
	}
	newer, err := t.Replica.SendSnapshot(inst, e.To, Snapshot{Term: m.Term, LastIndex: m.LastLogIndex, LastTerm: m.LastLogTerm, Data: data})
	if err != nil {
		t.awaitAnswer(e, &raft.AppendEntriesRequest{Term: m.Term}) // as after an append
		return err
	}
	*resp = raft.InstallSnapshotResponse{Term: cmp.Or(newer, m.Term), Success: newer == 0}
	return nil
}

// AppendEntriesPipeline opens a pipeline; see pipeline.go.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, _ raft.ServerAddress) (raft.AppendPipeline, error) {
	e, err := t.envelope(id)
	if err != nil {
		return nil, err
	}
	if at, ok := t.declined.LoadAndDelete(e.To); ok { // the library would send the same entries again at once
		t.pause(t.Heartbeat/4 - time.Since(at.(time.Time)))
	}
	p := newPipeline(t, e)
	t.open.add(p)
	return p, nil
}

// Call sends a message in the replica's name, and waits for the response, the timeout, or the stop of the
// instance.
func (i *Instance) Call(m peer.Method, to kv.ServerID, req []byte, timeout time.Duration) ([]byte, error) {
	return i.transport.call(m, to, req, timeout)
}

// Send is Call for callers that do not wait.
func (i *Instance) Send(m peer.Method, to kv.ServerID, req []byte, timeout time.Duration, done func([]byte, error)) {
	i.transport.send(m, to, req, timeout, done)
}

// LastReplicated returns when entries last made progress towards a follower, or a follower refused some.
func (i *Instance) LastReplicated() time.Time {
	if at := i.transport.replicated.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
