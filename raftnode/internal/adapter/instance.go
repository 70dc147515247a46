package adapter

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
)

// Instance is one run of a replica's raft.Raft.
type Instance struct {
	id        kv.ServerID
	raft      *raft.Raft
	log       *Log
	transport *transport
	inbox     *inbox

	delayed    backpressure
	timer      followerTimer
	config     atomic.Pointer[Configuration]
	lastLeader atomic.Pointer[parsedID]

	// gate guards requests to Raft that a future answers (R4).
	gate struct {
		sync.Mutex
		closed  bool
		futures sync.WaitGroup // counted only while not closed
	}

	shutdown sync.Once
	ended    chan error // holds the result of Raft's shutdown
}

// Start starts Raft. The log must fit the machine's state, and no other instance may use either.
func Start(o Options) (*Instance, error) {
	i := &Instance{id: o.ID, log: o.Log, inbox: newInbox(o.ID), ended: make(chan error, 1)}
	i.transport = &transport{Options: o, inbox: i.inbox, stop: make(chan struct{})}
	m := machine{id: o.ID, Machine: o.Machine, log: o.Log, delayed: &i.delayed}
	i.delayed.advance(o.Machine.Flushed().Index)
	config := o.raftConfig()
	config.Logger = leaseLogger{config.Logger, i.transport}
	started, err := raft.NewRaft(config, m, o.Log, o.Log, m, transportOf(i.transport))
	if err != nil {
		i.inbox.close()
		return nil, fmt.Errorf("replica %s: start Raft: %w", o.ID, err)
	}
	i.raft = started
	i.transport.owner.Store(i)
	o.Log.owner.Store(i)
	o.Log.started.Store(true)
	started.RegisterObserver(raft.NewObserver(nil, false, func(seen *raft.Observation) bool {
		switch seen.Data.(type) {
		case raft.RaftState, raft.LeaderObservation:
			if seen.Data == raft.Candidate || seen.Data == raft.Leader {
				i.Unpark() // on the main loop, before it reads its timeouts
			}
			o.Replica.RoleChanged()
		}
		return false
	}))
	return i, nil
}

// raftConfig returns the library's settings. Its metrics are discarded: they have no label for
// the group.
func (o *Options) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raftID(o.ID)
	c.Logger = newRaftLogger(o.Logger, o.Repeats)
	c.HeartbeatTimeout = o.Heartbeat
	c.ElectionTimeout = o.Election
	c.LeaderLeaseTimeout = o.Lease
	c.CommitTimeout = o.Commit
	c.MaxAppendEntries = kv.EntriesPerAppendMax
	c.BatchApplyCh = true
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.NoSnapshotRestoreOnStart = true // R9
	// The host decides when to take snapshots, and truncates the log itself.
	c.TrailingLogs = math.MaxUint64
	c.SnapshotInterval = 24 * time.Hour
	c.SnapshotThreshold = math.MaxUint64
	return c
}

// Term returns the current term.
func (i *Instance) Term() uint64 { return i.raft.CurrentTerm() }

// LastIndex returns the index of the last entry, or of the state if that is later.
func (i *Instance) LastIndex() uint64 { return i.raft.LastIndex() }

// CommitIndex returns the commit index. It may count a write of this leader that has not ended.
func (i *Instance) CommitIndex() uint64 { return i.raft.CommitIndex() }

// DurableCommitIndex returns the commit index as far as other replicas may know it.
func (i *Instance) DurableCommitIndex() uint64 { return durableIndex(&i.log.own, i.CommitIndex()) }

// Role returns the server's role. It returns kv.RoleFollower also for a learner.
func (i *Instance) Role() kv.Role {
	switch i.raft.State() {
	case raft.Leader:
		return kv.RoleLeader
	case raft.Candidate:
		return kv.RoleCandidate
	case raft.Follower:
		return kv.RoleFollower
	default:
		return kv.RoleStopped
	}
}

// parsedID caches a server id in both forms: every read needs the leader's, and it rarely changes.
type parsedID struct {
	text raft.ServerID
	id   kv.ServerID
}

// Leader returns the current leader as far as this server knows.
func (i *Instance) Leader() (kv.ServerID, bool) {
	_, id := i.raft.LeaderWithID()
	if id == "" {
		return kv.ServerID{}, false
	}
	if last := i.lastLeader.Load(); last != nil && last.text == id {
		return last.id, true
	}
	leader, err := kv.ParseServerID(string(id))
	if err == nil {
		i.lastLeader.Store(&parsedID{text: id, id: leader})
	}
	return leader, err == nil
}

// stepDownRetry is how often a leader that is being stopped is made to step down again, in case
// it was elected in between.
const stepDownRetry = 100 * time.Millisecond

// Begin must precede each request that Raft answers later, and End must follow the answer (R4). Begin
// returns false if the instance is being stopped.
func (i *Instance) Begin() bool {
	i.gate.Lock()
	defer i.gate.Unlock()
	if i.gate.closed {
		return false
	}
	i.gate.futures.Add(1)
	return true
}

// End follows Begin.
func (i *Instance) End() { i.gate.futures.Done() }

// Leading reports whether this server leads, and in which term. State and term are two reads;
// if the term is equal before and after, it was valid in between.
func (i *Instance) Leading() (uint64, bool) {
	term := i.raft.CurrentTerm()
	return term, i.raft.State() == raft.Leader && i.raft.CurrentTerm() == term
}

// stepDown turns a leader or candidate into a follower of its own term, with a message like one
// from a leader of that term. This is safe: a server may stop leading at any time.
func (i *Instance) stepDown() {
	state := i.raft.State()
	if state != raft.Leader && state != raft.Candidate {
		return
	}
	i.follow(i.raft.CurrentTerm())
}

// follow makes the server a follower in a term, without a leader.
func (i *Instance) follow(term uint64) {
	m := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term}
	// A full inbox or one that closes is no loss: stop repeats it.
	_ = i.inbox.deliver(m, 0, func(any, error) {})
}

// TimeoutNow makes a follower or a candidate start an election at once.
func (i *Instance) TimeoutNow() {
	if i.raft.State() == raft.Candidate {
		i.stepDown() // or it would wait for the end of its round
	}
	m := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	_ = i.inbox.deliver(m, 0, func(any, error) {}) // full: Raft is busy, its timeout does the same
}

// StandAgain ends a candidate's election of a term, and starts another. It skips a term, because only a later
// one ends an election that TimeoutNow has started.
func (i *Instance) StandAgain(term uint64) {
	if i.raft.State() == raft.Candidate && i.Term() == term {
		i.follow(term + 1)
		i.TimeoutNow()
	}
}

// Stop ends the run and returns when all of it has ended, in this order (R4): nothing more is
// passed to Raft; it steps down, which answers what is in flight; then it is shut down. The
// error is ctx's: a hanging disk delays Raft and the machine as long as it hangs. After an
// error, Stop may be called again.
func (i *Instance) Stop(ctx context.Context) error {
	i.log.owner.CompareAndSwap(i, nil)
	i.gate.Lock()
	i.gate.closed = true
	i.gate.Unlock()
	answered := make(chan struct{})
	go func() { i.gate.futures.Wait(); close(answered) }()
	retry := time.NewTicker(stepDownRetry)
	defer retry.Stop()
	i.stepDown()
	for waiting := true; waiting; {
		select {
		case <-answered:
			waiting = false
		case <-retry.C:
			i.stepDown()
		case <-ctx.Done():
			return fmt.Errorf("replica %s: Raft does not answer what is in flight: %w", i.id, ctx.Err())
		}
	}
	i.shutdown.Do(func() {
		close(i.transport.stop)
		i.delayed.close()
		future := i.raft.Shutdown()
		go func() { i.ended <- future.Error() }()
	})
	select {
	case err := <-i.ended:
		i.inbox.close()
		return err
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("replica %s: Raft does not end", i.id), ctx.Err())
	}
}

// Stopped returns a channel that is closed when the instance sends no more messages.
func (i *Instance) Stopped() <-chan struct{} { return i.transport.stop }
