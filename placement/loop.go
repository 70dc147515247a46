package placement

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	// roundsApart is the minimum interval between two rounds of planning.
	roundsApart = 50 * time.Millisecond
	// roundShare keeps planning below a tenth of a core: after each round, the loop rests for
	// that many times as long as the round took.
	roundShare = 9
	retryFirst = 500 * time.Millisecond
	retryLast  = 15 * time.Second
)

// loop plans and carries plans out, on the node that leads the meta shard. The steps of a deposed
// leader fail at the meta shard or are refused in apply, so two loops cannot conflict.
type loop struct {
	machine  *meta.Machine
	meta     Meta
	replicas Replicas
	actions  Actions
	peers    Peers
	nudge    func() // report soon: something was done to a local replica
	events   *eventLog
	self     kv.NodeID
	tracker  *tracker
	hooks    Hooks
	now      func() time.Time
	log      stepLogger
	finished chan struct{} // one slot: a step ended

	mu      sync.Mutex
	running map[plan.Key]plan.Step
	retry   map[plan.Key]attempt
	moving  map[kv.ShardID]handover
	plannerMemory
	latest time.Time // by which something is dated
	wg     sync.WaitGroup
}

// plannerMemory is what one round of planning passes on to the next.
type plannerMemory struct {
	seen map[plan.ChangeKey]time.Time // see Underway
	goal heldGoal
}

// attempt is when a failed step may be tried again.
type attempt struct {
	notBefore time.Time
	delay     time.Duration
	reason    string
}

// handover is a transfer of leadership that reports have not confirmed yet.
type handover struct {
	to    kv.NodeID
	since time.Time
}

func (l *loop) run(ctx context.Context) {
	defer l.wg.Wait()
	ticker := time.NewTicker(plan.Tick)
	defer ticker.Stop()
	var now *tenure
	rest := roundsApart
	defer func() { now.end() }()
	for {
		changed := l.machine.Changed()
		leads := l.meta.IsLeader()
		l.tracker.setLeading(leads, l.now())
		switch {
		case !leads:
			now.end()
			now = nil
		case now == nil:
			now = newTenure(ctx)
			l.setGoal(heldGoal{})
			l.log.Info("this node leads the meta shard")
			l.events.add(l.now(), meta.EventMetaLeader, l.self, kv.MetaShard, "node "+l.machine.State().NodeName(uint64(l.self))+" leads the meta shard")
			fallthrough
		default:
			began := time.Now()
			l.round(now.ctx)
			rest = min(max(roundsApart, roundShare*time.Since(began)), plan.Tick)
		}
		if !task.Pause(ctx, rest) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-l.tracker.news:
		case <-l.finished:
		case <-ticker.C:
		}
	}
}

// tenure is the time during which this node leads the meta shard. Its steps are
// cut off when it ends.
type tenure struct {
	ctx    context.Context
	cancel context.CancelFunc
}

func newTenure(ctx context.Context) *tenure {
	ctx, cancel := context.WithCancel(ctx)
	return &tenure{ctx: ctx, cancel: cancel}
}

func (t *tenure) end() {
	if t != nil {
		t.cancel()
	}
}

// round plans once and starts the steps for which there is room.
func (l *loop) round(ctx context.Context) {
	in, ok := l.input()
	if !ok {
		return
	}
	l.reviseGoal(&in)
	for _, step := range plan.Next(in) {
		l.start(ctx, step)
	}
	if step, ok := l.events.step(in.Now); ok {
		l.start(ctx, step)
	}
}

func (l *loop) input() (plan.Input, bool) {
	now, state := l.now(), l.machine.State()
	l.handleClockStep(now)
	status, ok := l.meta.Status()
	if !ok {
		return plan.Input{}, false
	}
	health, leads, ok := l.tracker.view(state, now)
	if !ok {
		return plan.Input{}, false
	}
	in := plan.Input{
		State: state, Now: now, Self: l.self, Members: status.Members, Commit: status.CommitIndex,
		Health: health, Leads: leads, Farthest: farthest(l.peers),
		Moving: map[kv.ShardID]kv.NodeID{}, Busy: map[plan.Key]bool{}, Waiting: map[plan.Key]string{},
	}
	in.Leading, in.Unserved = l.tracker.unserved(state, now)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen = plan.Underway(l.seen, state, now)
	in.Seen, in.Goal = l.seen, l.goal.Goal
	for key, step := range l.running {
		in.Busy[key] = true
		if step.Kind == plan.StepTransfer {
			in.Moving[step.Shard] = step.To
		}
	}
	for key, a := range l.retry {
		in.Waiting[key] = a.reason
		switch {
		case now.Before(a.notBefore):
			in.Busy[key] = true
		case a.reason == "":
			delete(l.retry, key) // it only had to rest
		}
	}
	for shard, h := range l.moving {
		if leads[shard].Node == h.to || now.Sub(h.since) >= 3*plan.ReportEvery {
			delete(l.moving, shard) // reports have confirmed or refuted it
			continue
		}
		in.Moving[shard] = h.to
	}
	return in, true
}

// handleClockStep forgets what is dated by a clock that has been set back since: steps would wait until the
// clock is there again. Times with a monotonic reading never go back; those of the simulator have none.
func (l *loop) handleClockStep(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.latest) {
		clear(l.retry)
		clear(l.moving)
		l.plannerMemory = plannerMemory{}
		l.tracker.setLeading(false, now)
		l.tracker.setLeading(true, now)
	}
	l.latest = now
}

// start runs a step on its own goroutine, if there is room.
func (l *loop) start(ctx context.Context, step plan.Step) {
	key := step.Key()
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, busy := l.running[key]; busy || len(l.running) >= plan.StepsAtOnce {
		return
	}
	l.running[key] = step
	l.wg.Go(func() {
		stepCtx, cancel := context.WithTimeout(ctx, step.Timeout()+plan.StageTrips*farthest(l.peers))
		defer cancel()
		began := l.now()
		err := l.execute(stepCtx, step)
		l.ended(step, err, ctx.Err() != nil)
		if err == nil && step.ForGoal {
			l.events.add(began, eventLoadStep, 0, step.Shard, step.Text)
		}
		if l.hooks.OnStep != nil {
			l.hooks.OnStep(step, l.now().Sub(began), err)
		}
		select {
		case l.finished <- struct{}{}:
		default:
		}
	})
}

// ended records the outcome of a step. After each failure the step waits longer. A step that
// was cut off because this node lost the leadership does not count as failed.
func (l *loop) ended(step plan.Step, err error, cutOff bool) {
	key, now := step.Key(), l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.After(l.latest) {
		l.latest = now
	}
	delete(l.running, key)
	switch {
	case err == nil && step.Kind == plan.StepTransfer:
		l.moving[step.Shard] = handover{to: step.To, since: now}
		l.retry[key] = attempt{notBefore: now.Add(plan.TransferRest)}
	case err == nil:
		delete(l.retry, key)
	case cutOff:
		return
	default:
		last := l.retry[key]
		next := attempt{delay: min(max(retryFirst, 2*last.delay), retryLast), reason: err.Error()}
		if step.Merge != nil {
			next.delay = mergeRetry
		}
		next.notBefore = now.Add(next.delay)
		l.retry[key] = next
		if last.reason != next.reason {
			l.logStepLocked(slog.LevelWarn, "a step failed and will be tried again", step, "err", err)
		}
		return
	}
	if step.Kind != plan.StepEvents {
		l.logStepLocked(slog.LevelInfo, "step done", step)
	}
}

// After a node has failed or returned, thousands of leaders may move. Of each transferLinesEvery, only the
// first transferLinesMax transfers are logged above the debug level.
const (
	transferLinesMax   = 10
	transferLinesEvery = 10 * time.Second
)

// stepLogger is a logger that counts the transfers since a time. loop.mu guards the count.
type stepLogger struct {
	*slog.Logger
	since time.Time
	count int
}

func (l *loop) logStepLocked(level slog.Level, msg string, step plan.Step, args ...any) {
	args = append([]any{"step", step.String()}, args...)
	if t := &l.log; step.Kind == plan.StepTransfer {
		if l.latest.Sub(t.since) >= transferLinesEvery {
			if t.count > transferLinesMax {
				args = append(args, "suppressed", t.count-transferLinesMax)
			}
			t.since, t.count = l.latest, 0
		}
		if t.count++; t.count > transferLinesMax {
			level = slog.LevelDebug
		}
	}
	l.log.Log(context.Background(), level, msg, args...)
}

// propose proposes a command to the meta shard and returns its answer. A refusal by the state
// machine is returned as an error.
func propose(ctx context.Context, m Meta, c *metapb.Command) (*metapb.Result, error) {
	c.Format = meta.CommandFormat
	data, err := proto.Marshal(c)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "encode command: %w", err)
	}
	answer, err := m.Propose(ctx, data)
	if err != nil {
		return nil, err
	}
	var result metapb.Result
	if err := proto.Unmarshal(answer, &result); err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "decode the meta shard's answer: %w", err)
	}
	if result.Error != nil {
		return nil, kv.FromWire(result.Error)
	}
	return &result, nil
}
