package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// instance is one run of a replica's raft.Raft.
type instance struct {
	id        kv.ServerID
	raft      *raft.Raft
	transport *transport
	inbox     *inbox

	// gate guards requests to Raft that a future answers (R4).
	gate struct {
		sync.Mutex
		closed  bool
		futures sync.WaitGroup // counted only while not closed
	}

	shutdown sync.Once
	ended    chan error // holds what Raft's shutdown gave
}

// stepDownRetry is how often a leader that is being stopped is made to step down again, in case
// it was elected in between.
const stepDownRetry = 100 * time.Millisecond

// startInstance reconciles the log with the state, and starts Raft. Only the supervisor calls
// it, while no instance runs.
func (r *Replica) startInstance() (*instance, error) {
	r.store.own.wait(math.MaxUint64) // the last instance has ended, perhaps not its last write
	r.store.lenient.Store(false)
	r.standing.on(standing.Start)
	if !r.checked {
		if err := r.checkLog(); err != nil {
			return nil, err
		}
		r.checked = true
	}
	if err := r.refuseLostLog(); err != nil {
		return nil, err
	}
	if err := r.reconcile(); err != nil {
		return nil, err
	}
	if err := r.bootstrap(); err != nil {
		return nil, err
	}
	if err := r.anchor(); err != nil {
		return nil, err
	}
	if err := r.standAlone(); err != nil {
		return nil, err
	}
	inst := &instance{id: r.id, inbox: newInbox(r.id), ended: make(chan error, 1)}
	inst.transport = &transport{
		id:     r.id,
		mesh:   r.host.opts.Mesh,
		gather: r.host.gather,
		timing: r.host.opts.Timing,
		inbox:  inst.inbox,
		r:      r,
		stop:   make(chan struct{}),

		standing:  &r.standing,
		mayTalkTo: r.mayTalkTo,
	}
	started, err := raft.NewRaft(r.raftConfig(), fsm{r}, r.store, r.store, r.snaps, plantedTransport(inst.transport))
	if err != nil {
		inst.inbox.close()
		return nil, fmt.Errorf("replica %s: start Raft: %w", r.id, err)
	}
	r.store.lenient.Store(true)
	inst.raft = started
	started.RegisterObserver(raft.NewObserver(r.observed, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.RaftState, raft.LeaderObservation:
			return true
		default:
			return false
		}
	}))
	return inst, nil
}

// raftConfig returns the library's settings. Its metrics are discarded: they have no label for
// the group.
func (r *Replica) raftConfig() *raft.Config {
	t := r.host.opts.Timing
	c := raft.DefaultConfig()
	c.LocalID = raftID(r.id)
	c.Logger = newRaftLogger(r.log)
	c.HeartbeatTimeout = t.Heartbeat
	c.ElectionTimeout = t.Election
	c.LeaderLeaseTimeout = t.Lease
	c.CommitTimeout = t.Commit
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

// bootstrap writes the initial configuration as entry 1, where the record has one
// and the replica has no state yet. It may be repeated after a crash: term and vote are
// left alone, so nothing that the replica promised is forgotten.
func (r *Replica) bootstrap() error {
	if len(r.record.Members) == 0 || r.machine.Applied().Index > 0 {
		return nil
	}
	last, err := r.store.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	members := slices.SortedFunc(slices.Values(r.record.Members), func(a, b kv.Member) int {
		return cmp.Compare(a.ID.Node, b.ID.Node)
	})
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: EncodeMembers(members)}
	if err := r.store.StoreLog(entry); err != nil {
		return fmt.Errorf("replica %s: bootstrap: %w", r.id, err)
	}
	return nil
}

// reconcile makes the log fit the state (R9).
func (r *Replica) reconcile() error {
	applied := r.machine.Applied()
	first, err := r.store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := r.store.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	if first > applied.Index+1 {
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeUnknown,
			"%w: replica %s: the state is at %d, but the log begins at %d", errStateMissing, r.id, applied.Index, first)
	}
	drop := last < applied.Index
	if !drop && first <= applied.Index {
		var l raft.Log
		if err := r.store.GetLog(applied.Index, &l); err != nil {
			return fmt.Errorf("replica %s: the state is at %d, the log from %d to %d: %w", r.id, applied.Index, first, last, err)
		}
		drop = l.Term != applied.Term
	}
	if !drop {
		return nil
	}
	// What the state has is committed. A log that ends before it adds nothing, and
	// one that contradicts it was never committed from there on.
	r.log.Info("dropping a log that ends before the state or contradicts it",
		"first", first, "last", last, "applied", applied.Index)
	return r.store.DeleteRange(first, last)
}

// anchor adds an entry to an empty log at the index of the state. The entry stands for
// everything that the state was made from; it is never applied or sent. Without it, the library
// finds no term for that index once entries follow it, and refuses entries that the leader
// sends again or that arrive out of order. The leader then goes back to before the index, has
// no log there, sends its state, learns that the follower has it, sends the same entries again,
// and so on for ever. (When a log is truncated, some entries remain and serve the same purpose:
// see truncate.)
func (r *Replica) anchor() error {
	applied := r.machine.Applied()
	last, err := r.store.LastIndex()
	if err != nil || last > 0 || applied.Index == 0 {
		return err
	}
	if err := r.store.StoreLog(&raft.Log{Index: applied.Index, Term: applied.Term, Type: raft.LogNoop}); err != nil {
		return fmt.Errorf("replica %s: begin the log at %d: %w", r.id, applied.Index, err)
	}
	return nil
}

// begin is called before something is handed to Raft that has a future, and end
// after the future was answered. False: the instance is being stopped.
func (i *instance) begin() bool {
	i.gate.Lock()
	defer i.gate.Unlock()
	if i.gate.closed {
		return false
	}
	i.gate.futures.Add(1)
	return true
}

func (i *instance) end() { i.gate.futures.Done() }

// leading reports whether this server leads, and in which term. State and term are two reads;
// if the term is equal before and after, it was valid in between.
func (i *instance) leading() (uint64, bool) {
	term := i.raft.CurrentTerm()
	return term, i.raft.State() == raft.Leader && i.raft.CurrentTerm() == term
}

// stepDown turns a leader or candidate into a follower of its own term, with a message like one
// from a leader of that term. This is safe: a server may stop leading at any time.
func (i *instance) stepDown() {
	state := i.raft.State()
	if state != raft.Leader && state != raft.Candidate {
		return
	}
	m := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		Term:      i.raft.CurrentTerm(),
	}
	// A full inbox or one that closes is no loss: stop repeats it.
	_ = i.inbox.deliver(m, 0, func(any, error) {})
}

// timeoutNow makes a follower start an election at once.
func (i *instance) timeoutNow() {
	m := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	_ = i.inbox.deliver(m, 0, func(any, error) {}) // full: Raft is busy, its timeout does the same
}

// stop ends the run and returns when all of it has ended, in this order (R4): nothing more is
// passed to Raft; it steps down, which answers what is in flight; then it is shut down. The
// error is ctx's: a hanging disk delays Raft and the machine as long as it hangs. After an
// error, stop may be called again.
func (i *instance) stop(ctx context.Context) error {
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
