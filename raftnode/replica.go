package raftnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

const (
	// restartStopTimeout bounds how long Raft may take to stop when it is to
	// be started again.
	restartStopTimeout = 30 * time.Second
	// supervisorJobsMax bounds the supervisor's queue.
	supervisorJobsMax = 8
	// startTermRetry is the pause before a start-of-term entry that was refused is
	// proposed again.
	startTermRetry = 20 * time.Millisecond
)

// Replica is one server of one shard's Raft group. Its methods may be called from
// any goroutine.
type Replica struct {
	id      kv.ServerID
	record  Record
	host    *Host
	log     *slog.Logger
	machine StateMachine
	store   *logStore
	snaps   *snapshots
	files   *snapshotFiles // of machines in memory

	proposer proposer
	reader   reader
	waiters  waiters
	fresh    freshness
	saves    saves
	pace     pace
	repair   repair
	sideline sideline
	supervisor
	state
}

// supervisor is the goroutine that owns the instance, with its channels.
type supervisor struct {
	ctx            context.Context // ends when the replica closes
	cancel         context.CancelCauseFunc
	wg             sync.WaitGroup    // every goroutine of the replica except the supervisor
	supervisorDone chan struct{}     // closed when the supervisor has ended
	ended          chan struct{}     // closed when the replica has ended
	roleChanged    chan struct{}     // holds one after a change of role or leader
	jobs           chan func()       // run by the supervisor between other work
	leaving        *adapter.Instance // did not stop in time; owned by the supervisor, and later by close
	yieldUntil     time.Time         // see Host.yieldTime; set before the supervisor starts
	checked        bool              // checkLog was called; owned by the supervisor
}

// state holds the fields that other goroutines read.
type state struct {
	inst      atomic.Pointer[adapter.Instance]      // nil while Raft does not run
	readyTerm atomic.Uint64                         // the newest term in which this replica was a ready leader (R6)
	standing  standingCell                          // decides what it may do
	goneTerm  atomic.Uint64                         // the term in which it led when it was given up; 0 = it did not lead
	config    atomic.Pointer[adapter.Configuration] // the last known one
	// appliedConfig is what AppliedMembers returned last.
	appliedConfig atomic.Pointer[appliedConfig]
	received      atomic.Int64             // bytes of the snapshot that is being received
	logBegan      atomic.Pointer[position] // where its log ended at the start; nil until that is known

	candidacy

	sinceSnapshot atomic.Int64 // entries that were applied
	transfers     transfers
	followers     followers

	mu                sync.Mutex
	closing           bool
	closed            bool // close has completed
	stage             *stage
	lead              leadership // as last passed to the hooks
	lastEarlyElection time.Time  // when it last stood for election ahead of the timeout
}

// leadership is the leader as a replica knows it.
type leadership struct {
	leader kv.ServerID
	term   uint64
}

// ID is the replica's server id.
func (r *Replica) ID() kv.ServerID { return r.id }

// Record is what the replica was made from. It must not be changed.
func (r *Replica) Record() Record { return r.record }

// Machine is the replica's state machine, for reads.
func (r *Replica) Machine() StateMachine { return r.machine }

// supervise is the supervisor's goroutine.
func (r *Replica) supervise() {
	defer close(r.supervisorDone)
	r.runInstance()
	for {
		if r.failure() != nil {
			if err := r.stopInstance(restartStopTimeout); err != nil {
				r.log.Error("a failed replica does not stop", "err", err)
			}
		}
		select {
		case <-r.roleChanged:
			r.noticeLeadership()
		case job := <-r.jobs:
			job()
		case <-r.ctx.Done():
			return
		}
	}
}

// enqueue queues a job for the supervisor. It returns false if the supervisor is stopping or its
// queue is full.
func (r *Replica) enqueue(job func()) bool {
	select {
	case r.jobs <- job:
		return true
	default:
		return false
	}
}

// runInstance starts Raft. Only the supervisor calls it.
func (r *Replica) runInstance() {
	if r.failure() != nil || r.ctx.Err() != nil {
		return
	}
	inst, err := r.startInstance()
	if r.repair.awaitsState(err) {
		return
	}
	if err != nil {
		r.fail(replicaFailed, err)
		return
	}
	if time.Now().Before(r.yieldUntil) {
		inst.Yield(r.yieldUntil)
	}
	r.inst.Store(inst)
	r.noticeLeadership()
}

// stopInstance stops Raft. Only the supervisor calls it, or a goroutine that has waited for the
// supervisor to end.
func (r *Replica) stopInstance(within time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	return r.stopInstanceBy(ctx)
}

func (r *Replica) stopInstanceBy(ctx context.Context) error {
	if inst := r.inst.Swap(nil); inst != nil {
		r.leaving = inst
		r.noticeLeadership()
	}
	if r.leaving == nil {
		return nil
	}
	if err := r.leaving.Stop(ctx); err != nil {
		return err
	}
	r.leaving = nil
	return nil
}

// failureScope is what a failure affects.
type failureScope bool

const (
	// replicaFailed: something of this replica does not fit together.
	replicaFailed failureScope = false
	// storageFailed: a write or sync failed, so the disk may contain something else than what
	// was written.
	storageFailed failureScope = true
)

// fail stops the replica for good (R12): it is mute from now on, and the supervisor ends Raft.
// Only the first failure counts.
func (r *Replica) fail(scope failureScope, err error) {
	if !r.standing.note(standing.Event{Kind: standing.Fail, Err: err}) {
		return
	}
	r.log.Error("replica has failed and stops", "err", err)
	r.enqueue(func() {}) // if the queue is full, the supervisor notices anyway
	if hook := r.host.opts.Hooks.Failed; hook != nil {
		hook(r.id, err, bool(scope))
	}
	r.wake()
}

// GiveUp stops the replica because its machine's state now belongs to another (ErrGone), before
// the next entry reveals it. It may be called again.
func (r *Replica) GiveUp() { r.giveUp(ErrGone) }

// gone reports whether the replica was given up.
func (r *Replica) gone() bool {
	return errors.Is(r.failure(), ErrGone)
}

// giveUp stops the replica as fail does, but reports no failure.
func (r *Replica) giveUp(why error) {
	if _, term, leads := r.leading(); leads {
		r.goneTerm.Store(term)
	}
	if !r.standing.note(standing.Event{Kind: standing.Fail, Err: why}) {
		return
	}
	r.log.Info("the replica stops", "why", why)
	r.enqueue(func() {})
	r.wake()
}

// logSeldom logs an event that may happen to thousands of shards at once. Repeats within a few seconds are
// counted, and logged only for debugging. The meta shard's are always logged.
func (r *Replica) logSeldom(msg string, args ...any) {
	if r.id.Shard != kv.MetaShard {
		ok, suppressed := r.host.shared.repeats.Allow(msg, adapter.RepeatInterval)
		if !ok {
			r.log.Debug(msg, args...)
			return
		}
		if suppressed > 0 {
			args = append(args, "suppressed", suppressed)
		}
	}
	r.log.Info(msg, args...)
}

// wake makes waiting proposals and reads check the state again.
func (r *Replica) wake() {
	r.proposer.queue.signal()
	r.reader.leaderChanged()
}

// leader returns the current leader as far as this replica knows.
func (r *Replica) leader() (kv.ServerID, bool) {
	if inst := r.inst.Load(); inst != nil {
		return inst.Leader()
	}
	return kv.ServerID{}, false
}

// Leader returns the node that leads the shard as far as this replica knows. The call counts as a waiting
// request: if the replica is to stand for election, it goes ahead of idle shards.
func (r *Replica) Leader() (kv.NodeID, bool) {
	r.host.shared.elections.hurry(&r.turn)
	return r.servingLeader()
}

// servingLeader is Leader for callers that serve no request.
func (r *Replica) servingLeader() (kv.NodeID, bool) {
	id, ok := r.leader()
	if !ok || r.sidelined() {
		return 0, false
	}
	return id.Node, true
}

// leading reports whether this replica leads, and in which term.
func (r *Replica) leading() (*adapter.Instance, uint64, bool) {
	inst := r.inst.Load()
	if inst == nil || r.failure() != nil {
		return nil, 0, false
	}
	term, ok := inst.Leading()
	return inst, term, ok
}

// ready is leading, and the start-of-term entry is applied (R6).
func (r *Replica) ready() (*adapter.Instance, uint64, bool) {
	inst, term, ok := r.leading()
	return inst, term, ok && r.readyTerm.Load() == term
}

// noticeLeadership compares the current leader with the last one noticed. The library's
// observations only wake it; it reads the state itself, so a lost observation does no harm.
func (r *Replica) noticeLeadership() {
	now := leadership{}
	inst, term, leads := r.leading()
	if inst != nil {
		now.term = term
		if leads {
			now.leader = r.id
		} else if leader, ok := r.leader(); ok {
			now.leader = leader
		}
	}
	r.mu.Lock()
	before := r.lead
	r.lead = now
	r.mu.Unlock()
	if now == before {
		return
	}
	if inst == nil || !leads && now.leader != (kv.ServerID{}) { // a winner keeps its turn until it is ready
		r.host.shared.elections.leave(&r.turn)
	}
	if leads && (before.leader != r.id || before.term != term) {
		r.logSeldom("leads its shard", "term", term)
		r.standing.note(standing.Event{Kind: standing.Lead, Term: term})
		r.startTerm(inst, term)
	}
	r.wake()
	if hook := r.host.opts.Hooks.LeaderChanged; hook != nil {
		hook(r.id, now.term, now.leader.Node)
	}
}

// startTerm proposes the first entry of a leader's term (R6) from a goroutine of
// its own, because it may take long to be committed.
func (r *Replica) startTerm(inst *adapter.Instance, term uint64) {
	r.standing.on(standing.Accept) // no append will end its refusals
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		for {
			current, now, leads := r.leading()
			if current != inst || !leads || now != term || r.tryStartTerm(inst, term) {
				return
			}
			if !task.Pause(r.ctx, startTermRetry) {
				return
			}
		}
	}()
}

// tryStartTerm returns false if it must be tried again. The leader accepts no writes before it knows the
// clocks of a majority: the shard's time would be that of its last entry, perhaps long ago, and what
// is to expire a minute later would disappear at once.
func (r *Replica) tryStartTerm(inst *adapter.Instance, term uint64) bool {
	now, known := r.now()
	if !known {
		r.host.askClocks(r)
		return false
	}
	data, err := kv.EncodeEntry(kv.Stamp{Term: term, Ceiling: kv.VersionAt(now) + ceilingWindow, NowMs: now}, nil)
	if err != nil || !inst.Begin() {
		return true
	}
	defer inst.End()
	result, err := inst.Apply(data).Wait()
	if err != nil {
		if errors.Is(err, adapter.ErrTransferring) {
			r.transferRefused()
		}
		return kv.OutcomeOf(err) != kv.OutcomeNotApplied
	}
	if result.Rejected {
		return true // another term began; its leader starts it
	}
	r.log.Debug("the first entry of this leader's term is applied", "term", term)
	r.becomeReady(term)
	r.host.shared.elections.leave(&r.turn)
	r.wake()
	return true
}

// becomeReady records that the first entry of this leader's term is applied. Each term has its
// own goroutine, and that of an earlier term may arrive last: its term must not replace a later
// one, or this leader would refuse everything until its next term.
func (r *Replica) becomeReady(term uint64) {
	for {
		newest := r.readyTerm.Load()
		if term <= newest || r.readyTerm.CompareAndSwap(newest, term) {
			return
		}
	}
}

// WaitApplied returns when the state machine has applied an index.
func (r *Replica) WaitApplied(ctx context.Context, index uint64) error {
	if r.machine.Applied().Index >= index {
		return nil
	}
	ch := r.waiters.add(index)
	defer r.waiters.remove(ch)
	if r.machine.Applied().Index >= index {
		return nil
	}
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return r.errWaited(ctx, fmt.Sprintf("wait for index %d", index))
	case <-r.ctx.Done():
		return r.errStopped()
	}
}

// close stops the replica and waits for all of it until ctx ends. After an error, it may be
// called again.
func (r *Replica) close(ctx context.Context) error {
	r.mu.Lock()
	again := r.closed
	r.closing = true
	r.mu.Unlock()
	if again {
		return nil
	}
	r.cancel(errors.New("the replica is closing"))
	select {
	case <-r.supervisorDone:
	case <-ctx.Done():
		return fmt.Errorf("replica %s is busy: %w", r.id, ctx.Err())
	}
	err := r.stopInstanceBy(ctx)
	r.proposer.queue.failAll(r.errStopped())
	r.reader.stop()
	r.host.shared.elections.leave(&r.turn)
	if err != nil {
		return err // its goroutines may still use the log
	}
	r.wg.Wait()
	r.snaps.replaceKept(nil, time.Time{})
	close(r.ended)
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	return r.store.close()
}
