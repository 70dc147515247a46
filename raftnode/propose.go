package raftnode

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// entryOverheadMax bounds what an entry's encoding adds to one command.
const entryOverheadMax = 256

// proposer is the path of commands into the log. Callers queue; as many lanes as
// entries may be in flight take turns to gather what waits, stamp it and hand it
// to Raft, and then each waits for its own entry. So the order of stamps is the
// order of the log, and commands that arrive while an entry is in flight share the
// next one.
type proposer struct {
	r        *Replica
	queue    queue
	started  sync.Once     // the lanes, at the first proposal: most replicas of a large node never get one
	turn     chan struct{} // held by the lane that gathers and stamps
	versions versions      // owned by the holder of turn
	widened  bool          // see followDistance; owned by the holder of turn
	// relearn: an entry was rejected or lost, so versions must read the machine again.
	relearn atomic.Bool
	load    workload
}

// Propose applies a command and returns the machine's answer. It blocks until then or until ctx
// ends, and keeps data. versions is the number of versions that the command uses. The error's
// outcome is exact: OutcomeNotApplied only if the command certainly is not and will not be
// applied; OutcomeUnknown if it may be, now or later.
func (r *Replica) Propose(ctx context.Context, data []byte, versions uint32) ([]byte, error) {
	return r.ProposeCommand(ctx, kv.EntryCommand{Data: data, Versions: versions}, 0)
}

// ProposeAfter is Propose for a command that needs kv.EntryFormatTransactions. The command uses
// versions above after. Pass only versions that a shard has answered, never a client's: the
// shard's later versions are above it, too.
func (r *Replica) ProposeAfter(ctx context.Context, data []byte, versions uint32, after kv.Version) ([]byte, error) {
	return r.ProposeCommand(ctx, kv.EntryCommand{Data: data, Versions: versions, Format: kv.EntryFormatTransactions}, after)
}

// ProposeCommand is ProposeAfter for a command that names the entry format that it needs. The
// caller makes sure that the cluster's level allows that format.
func (r *Replica) ProposeCommand(ctx context.Context, command kv.EntryCommand, after kv.Version) ([]byte, error) {
	if command.Format > kv.EntryFormat {
		return nil, withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this release does not know entry format %d", command.Format))
	}
	return r.propose(ctx, &proposal{command: command, after: after})
}

func (r *Replica) propose(ctx context.Context, p *proposal) ([]byte, error) {
	if n := len(p.command.Data); n+entryOverheadMax > kv.EntryBytesMax {
		return nil, withShard(r.id, kv.Errorf(kv.CodeTooLarge, kv.OutcomeNotApplied,
			"a command of %d bytes, at most %d are allowed", n, kv.EntryBytesMax-entryOverheadMax))
	}
	if ctx.Err() != nil {
		return nil, r.errWaited(ctx, "propose")
	}
	sidelined := r.sideline.next()
	if err := r.mayPropose(); err != nil {
		return nil, err
	}
	if t := timing.From(ctx); t != nil {
		_, _, ready := r.ready()
		wait := r.proposer.load.begin(t, ready)
		defer wait.end()
	}
	r.proposer.started.Do(r.proposer.startLanes)
	p.answer = make(chan proposed, 1)
	if !r.proposer.queue.push(p) {
		if hook := r.host.opts.Hooks.Refused; hook != nil {
			hook(r.id)
		}
		return nil, withShard(r.id, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "replica %s: too many proposals wait", r.id))
	}
	select {
	case a := <-p.answer:
		return a.result, a.err
	case <-ctx.Done():
	case <-sidelined.Done():
	case <-r.ended: // there is no one left to answer
	}
	return r.proposer.leave(ctx, p)
}

// mayPropose fails at once where waiting would be useless.
func (r *Replica) mayPropose() error {
	if r.inst.Load() == nil {
		return r.errStopped()
	}
	return r.refusal(r.standing.get().MayPropose(facts{r}))
}

// leave stops waiting for a proposal and returns what is known about it.
func (w *proposer) leave(ctx context.Context, p *proposal) ([]byte, error) {
	r := w.r
	for {
		if p.state.CompareAndSwap(proposalWaiting, proposalLeft) {
			if ctx.Err() == nil {
				return nil, r.errStopped()
			}
			return nil, r.errWaited(ctx, "not proposed in time")
		}
		select {
		case a := <-p.answer:
			return a.result, a.err
		default:
		}
		if p.state.CompareAndSwap(proposalTaken, proposalLeft) {
			return nil, withShard(r.id, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "replica %s: proposed, but not answered in time", r.id))
		}
	}
}

func (w *proposer) startLanes() {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	if w.r.closing {
		return
	}
	for range entriesInFlight {
		w.r.wg.Add(1)
		go w.lane()
	}
}

// lane carries one entry at a time until the replica closes.
func (w *proposer) lane() {
	defer w.r.wg.Done()
	for {
		select {
		case w.turn <- struct{}{}:
		case <-w.r.ctx.Done():
			return
		}
		g := w.gather()
		if g != nil {
			w.submit(g)
		}
		<-w.turn
		if g == nil {
			return
		}
		w.finish(g)
	}
}

// group is the proposals of one entry on its way.
type group struct {
	inst     *adapter.Instance
	term     uint64
	members  []*proposal
	bytes    int
	versions uint64
	after    kv.Version // all versions are above it
	last     bool       // see ProposeLast
	start    time.Time
	raise    adapter.Pending // zero: the ceiling needed no entry of its own
	entry    adapter.Pending // zero: nothing was handed to Raft
	broken   error           // does not encode
}

// gather waits until this replica is a ready leader and proposals wait, nil when it
// closes. What waits at a replica that does not lead is refused.
func (w *proposer) gather() *group {
	for {
		select {
		case <-w.queue.wake:
		case <-w.r.ctx.Done():
			return nil
		}
		if err := w.r.mayPropose(); err != nil {
			w.queue.failAll(err)
			continue
		}
		inst, term, ready := w.r.ready()
		if !ready {
			continue // startTerm wakes us
		}
		w.followDistance()
		w.r.snaps.throttle.wait(w.r.ctx)
		if w.r.host.lateness(w.r.id.Node) > 0 {
			// A goroutine runs right after the one that woke it. On a busy node, others are about to propose too.
			runtime.Gosched()
		}
		members := w.queue.take()
		if len(members) == 0 {
			continue
		}
		if hook := w.r.host.opts.Hooks.Backlog; hook != nil && w.queue.backlogged() {
			hook(w.r.id)
		}
		g := &group{inst: inst, term: term, members: members, start: time.Now()}
		for _, p := range members {
			g.bytes += len(p.command.Data)
			g.versions += uint64(p.command.Versions)
			g.after = max(g.after, p.after)
			g.last = g.last || p.last
		}
		w.r.snaps.throttle.spend(g.bytes)
		return g
	}
}

// submit stamps a group and hands it to Raft (R5).
func (w *proposer) submit(g *group) {
	r := w.r
	v := &w.versions
	if w.relearn.Swap(false) || v.term != g.term {
		learnVersions(v, g.term, r.machine.Applied())
	}
	if answerClosed(w, g); len(g.members) == 0 {
		return
	}
	if g.last {
		g.after = max(g.after, v.ceiling) // so an entry before it lifts the last version
	}
	stamp, raise := v.stamp(r.NowMs(), g.versions, g.after)
	commands := make([]kv.EntryCommand, len(g.members))
	for i, p := range g.members {
		commands[i] = p.command
	}
	data, err := kv.EncodeEntry(stamp, commands)
	lift, liftErr := kv.EncodeEntry(kv.Stamp{Term: stamp.Term, Ceiling: raise, NowMs: stamp.NowMs}, nil)
	if err := errors.Join(err, liftErr); err != nil {
		g.broken = withShard(r.id, kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "replica %s: encode: %w", r.id, err))
		return
	}
	if !g.inst.Begin() {
		return
	}
	if raise != 0 {
		// The two follow each other in the log, so they share its sync.
		g.raise = g.inst.Apply(lift)
	}
	g.entry = g.inst.Apply(data)
}

// finish waits for a group's entry and answers its callers.
func (w *proposer) finish(g *group) {
	r := w.r
	defer w.queue.finish()
	if len(g.members) == 0 {
		return
	}
	if g.broken != nil {
		w.refuse(g, g.broken)
		return
	}
	if g.entry == (adapter.Pending{}) {
		w.requeue(g)
		return
	}
	if g.raise != (adapter.Pending{}) {
		_, _ = g.raise.Wait() // the next entry reports the error
	}
	result, err := g.entry.Wait()
	g.inst.End()
	if hook := r.host.opts.Hooks.Proposed; hook != nil {
		hook(r.id, len(g.members), g.bytes, time.Since(g.start), err == nil && !result.Rejected)
	}
	switch {
	case err != nil:
		w.relearn.Store(true)
		if errors.Is(err, adapter.ErrTransferring) {
			r.transferRefused()
		}
		w.refuse(g, err)
	case result.Rejected:
		w.requeue(g)
	case len(result.Results) != len(g.members):
		w.refuse(g, withShard(r.id, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown,
			"replica %s: %d answers to %d commands", r.id, len(result.Results), len(g.members))))
	default:
		w.queue.expect(len(g.members), time.Since(g.start))
		for i, p := range g.members {
			p.answer <- proposed{result: result.Results[i]}
		}
	}
}

// requeue queues a group that was certainly not applied.
func (w *proposer) requeue(g *group) {
	w.relearn.Store(true)
	w.queue.putBack(g.members)
}

func (w *proposer) refuse(g *group, err error) {
	r := w.r
	var e *kv.Error
	switch {
	case r.gone() && g.term == r.goneTerm.Load():
		// It led until then, so it has applied and answered all of its term that came
		// before the shard was frozen; this came after.
		err = r.errStopped()
	case errors.As(err, &e) && e.Code == kv.CodeNotLeader:
		err = r.errNotLeader() // with a hint
	}
	for _, p := range g.members {
		p.answer <- proposed{err: err}
	}
}
