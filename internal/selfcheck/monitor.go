// Package selfcheck lets a node watch its own machine.
//
//	clock.go             the wall clock without its jumps
//	runs.go, copies.go   whether the data directory is an old copy
//	check.go, compare.go reading all stored data, and comparing replicas
//	repair.go, aside.go  removing damage from the database, or replacing it
package selfcheck

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/raftnode/raftlog"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// Options are what a Monitor needs from the moment at which the data directory is locked.
type Options struct {
	Self    kv.NodeID
	IsNew   bool   // the node has no cluster yet
	Address string // of its peer port
	FS      engine.FS
	Dir     string // the data directory
	Log     *slog.Logger
	// Wall is the machine's clock. Its jumps are measured against Monotonic; nil = time.Now.
	Wall, Monotonic func() time.Time

	Others         func() []kv.NodeID // the other nodes whose addresses are known, except removed ones
	LearnAddresses func(map[kv.NodeID]string)
	CheckFiles     func() error // checks the files that identify the node
	Fail           func(error)  // ends the process
}

// Parts are the parts of a node that open later.
type Parts struct {
	Mesh    peer.Mesh
	Host    *raftnode.Host
	Store   *store.DB
	RaftLog *raftlog.Shared
	Shards  *shards.Set
	Meta    func() *meta.State
}

// Monitor runs the self-checks of one node. Call Register and Start, and at the end Close and EndRun.
type Monitor struct {
	Options
	Parts

	clock    *trustedClock
	copies   *copyDetector
	repairer *repairer
	checker  *checker

	tasks *task.Group
}

// Open records the beginning of a run in the data directory.
func Open(o Options) *Monitor {
	m := &Monitor{Options: o, clock: newTrustedClock(o.Wall, o.Monotonic, o.Log)}
	m.tasks = task.NewGroup()
	m.copies, m.repairer, m.checker = newCopyDetector(m), &repairer{node: m, turn: make(chan struct{}, 1)}, newChecker(m)
	return m
}

// Now returns the wall clock's time without its jumps.
func (m *Monitor) Now() time.Time { return m.clock.Now() }

// ConnectionLost is the hook for a broken connection with another node.
func (m *Monitor) ConnectionLost(node kv.NodeID) { m.copies.connectionLost(node) }

// HostOptions connects the self-checks to the replicas.
func (m *Monitor) HostOptions(o raftnode.Options) raftnode.Options {
	repaired := o.Hooks.Repaired
	o.Hooks.Repaired = func(id kv.ServerID, damage error) {
		if m.repairer.note(damage); repaired != nil {
			repaired(id, damage)
		}
	}
	o.Peers, o.Vouched = m.Others, m.copies.mayExchange
	return o
}

// Register registers the handlers of other nodes' requests. Call it before the mesh starts.
func (m *Monitor) Register(p Parts) {
	m.Parts = p
	m.clock.confirmWith(p.Host.ClocksShow)
	p.Mesh.Handle(peer.MethodLineage, m.copies.onRunList)
	p.Mesh.Handle(peer.MethodCheck, m.checker.onCheck)
	p.Mesh.Handle(peer.MethodDigest, m.checker.onDigest)
	if m.copies.record.Doubt {
		p.Host.Doubt()
	}
}

// Start begins the background work. It calls accepted once no other node takes this one for a copy.
func (m *Monitor) Start(accepted func()) {
	m.tasks.Go(func(ctx context.Context) { m.copies.exchangeLoop(ctx, accepted) })
	m.tasks.Go(m.copies.saveLoop)
	m.tasks.Go(m.repairer.run)
	m.tasks.Go(m.checker.run)
}

// Close stops the background work and waits for it.
func (m *Monitor) Close() { m.tasks.Close() }

// Condition returns what the node reports of itself to the control plane.
func (m *Monitor) Condition() placement.Condition {
	copied, restarting := m.copies.condition()
	out := placement.Condition{Restarting: restarting}
	for _, p := range []*kv.Problem{m.clock.problem(), copied, m.repairer.problem(), m.repairer.splitProblem()} {
		if p != nil {
			out.Problems = append(out.Problems, *p)
		}
	}
	return out
}

// EndRun records the end of the run, and whether a failure has caused it. Call it after Close.
func (m *Monitor) EndRun(failed bool) { m.copies.endRun(failed) }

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
