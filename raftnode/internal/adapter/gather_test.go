package adapter

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// sentMesh records messages and the time of each, and does not answer.
type sentMesh struct {
	mu   sync.Mutex // two timers may fire side by side
	sent []sentMessage
	done []func([]byte, error) // of each
}

type sentMessage struct {
	to  kv.NodeID
	req []byte
	at  time.Time
}

func (m *sentMesh) Self() kv.NodeID                  { return 1 }
func (m *sentMesh) Handle(peer.Method, peer.Handler) {}
func (m *sentMesh) OnUnreachable(func(kv.NodeID))    {}
func (m *sentMesh) Send(to kv.NodeID, _ peer.Method, req []byte, _ time.Time, done func([]byte, error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.done = append(m.done, done)
	m.sent = append(m.sent, sentMessage{to: to, req: req, at: time.Now()})
}

func (m *sentMesh) messages() []sentMessage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.sent)
}

func (m *sentMesh) Dial(context.Context, string, peer.Method, []byte) (kv.NodeID, []byte, error) {
	return 0, nil, errors.ErrUnsupported
}

var testEnvelope = wire.Envelope{From: kv.ServerID{Node: 1, Shard: 2, Incarnation: 1}, To: kv.ServerID{Node: 2, Shard: 2, Incarnation: 1}}

// testReplica has the methods that sending needs.
type testReplica struct {
	Replica
	mute atomic.Bool
}

func (r *testReplica) Mute() bool                                { return r.mute.Load() }
func (*testReplica) MayTalkTo(kv.NodeID) error                   { return nil }
func (*testReplica) Replicated(kv.ServerID, uint64, uint64, int) {}

func newTestTransport(mesh peer.Mesh, g *Gatherer) *transport {
	o := Options{Replica: &testReplica{}, Log: &Log{}, Mesh: mesh, Gather: g, Heartbeat: time.Second}
	o.Lateness = func(kv.NodeID) time.Duration { return 0 }
	o.Links = flow.NewLinks(flow.Options{Mesh: mesh, Timeout: time.Minute, Lateness: o.Lateness})
	return &transport{Options: o, stop: make(chan struct{})}
}

const testGather = 50 * time.Millisecond

// Delayed messages are sent together, and none waits longer than allowed.
func TestHeldMessagesLeaveTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		var began []time.Time
		for i := range 40 { // for two periods, so that two flushes are due
			began = append(began, time.Now())
			g.send(kv.NodeID(2+i%2), heldMessage{t: tr, req: []byte{byte(i)}})
			time.Sleep(2*testGather/40 - time.Microsecond)
		}
		time.Sleep(testGather)
		synctest.Wait()
		moments := map[time.Time]int{}
		for _, s := range mesh.messages() {
			moments[s.at]++
			if waited := s.at.Sub(began[s.req[0]]); waited <= 0 || waited > testGather {
				t.Errorf("message %d waited %s", s.req[0], waited)
			}
		}
		if len(mesh.messages()) != 40 || len(moments) > 3 {
			t.Errorf("%d messages were sent at %d different times", len(mesh.messages()), len(moments))
		}
	})
}

// A waiting message of a replica that became mute is not sent (R12, R13), and its sender gets an
// error.
func TestHeldMessageOfAMuteReplicaIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		var answers []error
		g.send(2, heldMessage{t: tr, done: func(_ []byte, err error) { answers = append(answers, err) }})
		tr.Replica.(*testReplica).mute.Store(true)
		time.Sleep(testGather)
		synctest.Wait()
		if len(mesh.messages()) != 0 || len(answers) != 1 || !errors.Is(answers[0], errMute) {
			t.Errorf("sent %d messages, answered %v", len(mesh.messages()), answers)
		}
	})
}

// A closed gatherer delays nothing, not even messages that arrive later.
func TestClosedGathererHoldsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		g.send(2, heldMessage{t: tr})
		g.Close()
		g.send(2, heldMessage{t: tr})
		if len(mesh.messages()) != 2 {
			t.Errorf("%d messages were sent, want 2", len(mesh.messages()))
		}
	})
}

// A full batch is sent at once.
func TestGathererIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		for range gatheredMax {
			g.send(2, heldMessage{t: tr})
		}
		if len(mesh.messages()) != gatheredMax {
			t.Errorf("%d messages were sent, want %d", len(mesh.messages()), gatheredMax)
		}
		g.Close()
	})
}

// A pipeline delays only appends without new information, and keeps their order.
func TestPipelineHoldsBackWhatTellsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		p := newPipeline(tr, testEnvelope)
		entry := []*raft.Log{{Index: 6, Term: 3, Type: raft.LogCommand, Data: []byte("data")}}
		previous := uint64(5)
		for i, step := range []struct {
			commit  uint64
			entries []*raft.Log
			left    int // messages sent so far
		}{
			{5, nil, 1},   // sent: it is the first
			{5, nil, 1},   // delayed: nothing new
			{5, entry, 3}, // sent, after the delayed one
			{5, nil, 3},
			{6, nil, 5}, // sent: the commit index is new
			{6, nil, 5},
		} {
			m := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: previous, PrevLogTerm: 3, LeaderCommitIndex: step.commit, Entries: step.entries}
			previous += uint64(len(step.entries))
			if _, err := p.AppendEntries(m, &raft.AppendEntriesResponse{}); err != nil {
				t.Fatal(err)
			}
			if len(mesh.messages()) != step.left {
				t.Fatalf("after step %d: %d messages were sent, want %d", i, len(mesh.messages()), step.left)
			}
			time.Sleep(3 * time.Millisecond)
		}
		time.Sleep(testGather)
		synctest.Wait()
		var commits []uint64
		for _, s := range mesh.messages() {
			in := wire.NewReader(s.req)
			m, err := DecodeAppend(in, in.Envelope())
			if err != nil {
				t.Fatal(err)
			}
			commits = append(commits, m.LeaderCommitIndex)
		}
		if len(commits) != 6 || commits[3] != 5 || commits[4] != 6 {
			t.Errorf("commit indexes in the order of sending: %v", commits)
		}
	})
}

// Delayed appends leave as soon as they fill the window. While it transfers leadership, the library
// sends empty ones without a pause, and refuses writes until the last has entered.
func TestPipelineWaitsForNoHeldMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mesh := &sentMesh{}
		g := NewGatherer(mesh, testGather)
		tr := newTestTransport(mesh, g)
		defer close(tr.stop)
		p := newPipeline(tr, testEnvelope)
		go func() {
			for range pipelineWindow + 1 {
				_, _ = p.AppendEntries(&raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 5, PrevLogTerm: 3}, &raft.AppendEntriesResponse{})
			}
		}()
		synctest.Wait()
		if len(mesh.messages()) != pipelineWindow {
			t.Errorf("%d messages were sent while the next waits for room, want %d", len(mesh.messages()), pipelineWindow)
		}
	})
}

// The library takes the latest answer for the end of the follower's log.
func TestPipelineDropsOvertakenAnswers(t *testing.T) {
	mesh := &sentMesh{}
	tr := newTestTransport(mesh, NewGatherer(mesh, testGather))
	p := newPipeline(tr, testEnvelope)
	for index := uint64(6); index <= 9; index++ {
		m := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: index - 1, PrevLogTerm: 3, Entries: []*raft.Log{{Index: index, Term: 3}}}
		if _, err := p.AppendEntries(m, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, index := range []int{8, 6, 9, 7} { // the failure of entry 7 still counts
		mesh.done[index-6](EncodeAppendResponse(&raft.AppendEntriesResponse{Term: 3, Success: index != 7}), nil)
	}
	var got []uint64
	for len(p.Consumer()) > 0 {
		for _, entry := range (<-p.Consumer()).Request().Entries {
			got = append(got, entry.Index)
		}
	}
	if !slices.Equal(got, []uint64{8, 9}) || !p.refused || p.inFlight != 0 {
		t.Errorf("the library saw the answers for %v, and %d are in flight", got, p.inFlight)
	}
}

// TestCommitIndexIsOfTheMessage: a follower may have other entries after those of a message, and must not take
// them for committed.
func TestCommitIndexIsOfTheMessage(t *testing.T) {
	tr := newTestTransport(nil, nil)
	for entries, want := range []uint64{5, 6, 7, 7} {
		m := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 5, PrevLogTerm: 3, LeaderCommitIndex: 7, Entries: make([]*raft.Log, entries)}
		for i := range m.Entries {
			m.Entries[i] = &raft.Log{Index: 6 + uint64(i), Term: 3, Type: raft.LogCommand, Data: []byte("data")}
		}
		in := wire.NewReader(tr.encodeAppend(testEnvelope, m))
		got, err := DecodeAppend(in, in.Envelope())
		if err != nil {
			t.Fatal(err)
		}
		if got.LeaderCommitIndex != want {
			t.Errorf("%d entries: commit index %d, want %d", entries, got.LeaderCommitIndex, want)
		}
	}
}
