package server

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// care holds the parts with which a node watches its own machine: its clock, the history of its data
// directory, and its stored data. A recovery runs without them.
type care struct {
	clock   *trustedClock
	witness *witness
	mender  *mender
	checker *checker

	failed atomic.Bool // the node has had a reason to end

	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.Mutex // orders spawn and close
	wg     sync.WaitGroup
}

// openCare is called once the data directory is locked. From then on, the node's wall clock is the
// trusted one.
func (n *Node) openCare() {
	c := &care{clock: newTrustedClock(n.world, n.log), mender: &mender{n: n, turn: make(chan struct{}, 1)}, checker: newChecker(n)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	n.care, n.world.Steady, n.world.Now = c, n.world.steady(), c.clock.Now
	c.witness = newWitness(n)
	n.identity.lost = c.witness.lost
}

// hostOptions connects the parts to the replicas.
func (c *care) hostOptions(o raftnode.Options) raftnode.Options {
	repaired := o.Hooks.Repaired
	o.Hooks.Repaired = func(id kv.ServerID, damage error) {
		if c.mender.note(damage); repaired != nil {
			repaired(id, damage)
		}
	}
	o.Peers, o.Vouched = c.witness.n.others, c.witness.vouched
	return o
}

// prepareCare is called before the mesh starts, once the replicas are open.
func (n *Node) prepareCare() {
	c := n.care
	c.clock.confirmWith(n.host.ClocksShow)
	n.mesh.Handle(peer.MethodLineage, c.witness.judge)
	n.mesh.Handle(peer.MethodCheck, c.checker.onCheck)
	n.mesh.Handle(peer.MethodDigest, c.checker.onDigest)
	if c.witness.record.Doubt {
		n.host.Doubt()
	}
}

// startCare starts the parts, and the control plane once no other node takes this one for a copy:
// a copy must not register under the original's id.
func (n *Node) startCare() {
	c := n.care
	c.spawn(func(ctx context.Context) { c.witness.show(ctx, n.control.Start) })
	c.spawn(c.witness.keep)
	c.spawn(c.mender.run)
	c.spawn(c.checker.run)
}

// spawn runs a function until close, and reports false if that has been called.
func (c *care) spawn(f func(context.Context)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.wg.Go(func() { f(c.ctx) })
	return true
}

// close stops the parts and waits for them.
func (c *care) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
}

// condition returns what the node reports of itself to the control plane.
func (c *care) condition() placement.Condition {
	copied, restarting := c.witness.condition()
	out := placement.Condition{Restarting: restarting}
	for _, p := range []*kv.Problem{c.clock.problem(), copied, c.mender.problem(), c.mender.splitProblem()} {
		if p != nil {
			out.Problems = append(out.Problems, *p)
		}
	}
	return out
}

// Restarting returns for how long the node has failed soon after each start, zero if it has not.
func (n *Node) Restarting() time.Duration {
	_, took := n.care.witness.condition()
	return took
}

// sleep waits, and reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// callJSON calls a method of another node whose request and answer are JSON documents.
func callJSON(ctx context.Context, mesh peer.Mesh, node kv.NodeID, method peer.Method, req, answer any) error {
	data, err := json.Marshal(req)
	if err == nil {
		data, err = peer.Call(ctx, mesh, node, method, data)
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(data, answer)
}
