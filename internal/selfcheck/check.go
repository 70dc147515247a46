package selfcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	// A node begins its first check between checkFirst and twice that after its start, and each
	// further one checkEvery after the last.
	checkFirst = 10 * time.Minute
	checkEvery = 24 * time.Hour
	// checkRate is the bytes per second that a node reads for checks in the background, and
	// checkRateAsked for those that an operator has asked for.
	checkRate      = 8 << 20
	checkRateAsked = 128 << 20
	checkBurst     = 256 << 10
	// checkLinesMax bounds each list of a result.
	checkLinesMax = 50
	// checkAnswerWait is how long a node has to say how far its check is.
	checkAnswerWait = 5 * time.Second
)

// checker finds damage before a request meets it. It reads this node's tables and logs, and has the
// replicas of the shards that this node leads compared.
type checker struct {
	node       *Monitor
	slow, fast *rate.Limiter
	wake       chan struct{} // one slot: a check was asked for
	digests    chan struct{} // holds a value for each digest that is being computed

	mu     sync.Mutex
	result kv.NodeCheck
	asked  bool               // the running or next check is one that was asked for
	cancel context.CancelFunc // of the latest check
}

func newChecker(n *Monitor) *checker {
	return &checker{node: n, slow: rate.NewLimiter(checkRate, checkBurst), fast: rate.NewLimiter(checkRateAsked, checkBurst),
		wake: make(chan struct{}, 1), digests: make(chan struct{}, digestsMax), cancel: func() {}}
}

// run checks from time to time, and when it is asked to, until ctx ends.
func (c *checker) run(ctx context.Context) {
	timer := time.NewTimer(checkFirst + rand.N(checkFirst))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		c.once(ctx)
		timer.Reset(checkEvery)
	}
}

// begin begins a check at full speed. It takes the place of one in the background.
func (c *checker) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked {
		return
	}
	c.cancel()
	c.asked, c.result = true, c.fresh()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *checker) fresh() kv.NodeCheck {
	return kv.NodeCheck{Running: true, BeganMs: c.node.clock.Now().UnixMilli()}
}

// pass is one check.
type pass struct {
	*checker
	ctx       context.Context // ends if another check takes its place
	requested bool
}

func (c *checker) once(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	p := pass{c, ctx, c.asked}
	c.cancel, c.result = cancel, c.fresh()
	select {
	case <-c.wake: // the timer came first, and this is the check that was asked for
	default:
	}
	c.mu.Unlock()
	// A damaged leader hands over, and its shard is still this node's to compare.
	led := slices.DeleteFunc(c.node.Host.Replicas(), func(r *raftnode.Replica) bool {
		return r.ID().Shard == kv.MetaShard || r.Status().Role != kv.RoleLeader
	})
	p.files()
	p.compareAll(led)
	p.note(func(r *kv.NodeCheck) {
		r.Running, r.EndedMs, c.asked = false, c.node.clock.Now().UnixMilli(), false
		c.node.Log.Info("checked the stored data", "bytes", r.Bytes, "shards", r.Shards, "damage", len(r.Damage), "skipped", len(r.Skipped))
	})
}

// note changes the result, unless the check was replaced.
func (p pass) note(change func(*kv.NodeCheck)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() == nil {
		change(&p.result)
	}
}

func (p pass) found(format string, args ...any) {
	p.note(func(r *kv.NodeCheck) { r.Damage = appendLine(r.Damage, fmt.Sprintf(format, args...)) })
}

func (p pass) skip(format string, args ...any) {
	p.note(func(r *kv.NodeCheck) { r.Skipped = appendLine(r.Skipped, fmt.Sprintf(format, args...)) })
}

func appendLine(lines []string, line string) []string {
	switch {
	case len(lines) < checkLinesMax:
		return append(lines, line)
	case len(lines) == checkLinesMax:
		return append(lines, "and more")
	}
	return lines
}

// pacer returns a function that keeps reads to the node's rate.
func (c *checker) pacer(ctx context.Context, hurry bool) func(bytes int) error {
	limiter, owed := c.slow, 0
	if hurry {
		limiter = c.fast
	}
	return func(bytes int) error {
		for owed += bytes; owed >= checkBurst; owed -= checkBurst {
			if err := limiter.WaitN(ctx, checkBurst); err != nil {
				return err
			}
		}
		return nil
	}
}

// files checks this node's tables and logs, and the other files that it cannot start without.
func (p pass) files() {
	wait := p.pacer(p.ctx, p.requested)
	pace := func(bytes int) error {
		p.note(func(r *kv.NodeCheck) { r.Bytes += int64(bytes) })
		return wait(bytes)
	}
	if err := p.node.Store.Verify(pace); err != nil {
		p.skip("its tables were not all read: %v", err)
	}
	for _, d := range p.node.repairer.step() {
		p.found("%s: %v", d.File, d.Err)
	}
	fsys, dir := p.node.FS, p.node.Dir
	if err := pebbleutil.CheckMetadata(fsys, fsys.PathJoin(dir, storeDir, "engine")); err != nil {
		p.found("%v", engine.Brief(err))
	}
	if err := p.node.CheckFiles(); err != nil {
		p.found("%v", err)
	}
	damage, err := p.node.RaftLog.Verify(p.ctx, pace)
	for _, d := range damage {
		p.found("%v", engine.Brief(d))
	}
	if err != nil {
		p.skip("the files of its Raft logs were not all read or replaced: %v", engine.Brief(err))
	}
	for _, r := range p.node.Host.Replicas() {
		switch err := r.CheckLog(pace); {
		case kv.CodeOf(err) == kv.CodeCorrupt:
			p.found("the Raft log or snapshot of shard %s: %v", r.ID().Shard, err)
		case err != nil:
			p.skip("the Raft log of shard %s was not read: %v", r.ID().Shard, err)
		}
	}
}

// checkRequest is the request of peer.MethodCheck. Its answer is a kv.NodeCheck.
type checkRequest struct {
	Begin bool `json:"begin"`
}

func (c *checker) answer(req checkRequest) kv.NodeCheck {
	if req.Begin {
		c.begin()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.result // its lists only grow
}

func (c *checker) onCheck(_ kv.NodeID, data []byte, reply func([]byte, error)) {
	var req checkRequest
	if err := json.Unmarshal(data, &req); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a request for a check: %w", err))
		return
	}
	reply(json.Marshal(c.answer(req)))
}

// CheckData returns the running or latest check of every node's stored data. With begin, each node
// first begins one.
func (m *Monitor) CheckData(ctx context.Context, begin bool) ([]kv.NodeCheck, error) {
	members := m.Meta().Members()
	if len(members) == 0 {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this node does not know the nodes of its cluster yet")
	}
	ctx, cancel := context.WithTimeout(ctx, checkAnswerWait)
	defer cancel()
	out := make([]kv.NodeCheck, len(members))
	var wg sync.WaitGroup
	for i, member := range members {
		wg.Go(func() {
			id := kv.NodeID(member.Id)
			if id == m.Self {
				out[i] = m.checker.answer(checkRequest{begin})
			} else if err := callJSON(ctx, m.Mesh, id, peer.MethodCheck, checkRequest{begin}, &out[i]); err != nil {
				out[i] = kv.NodeCheck{Skipped: []string{"the node was not checked: " + describeCallError(err).Error()}}
			}
			out[i].Node, out[i].Name = id, member.Name
		})
	}
	wg.Wait()
	return out, nil
}

// describeCallError explains the error of a call to another node.
func describeCallError(err error) error {
	if peer.LacksMethod(err) {
		return errors.New("it runs a release without checks")
	}
	return err
}
