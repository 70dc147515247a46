package server

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/history"
	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// hotKeysEvery is how often a node looks for keys that are too busy.
const hotKeysEvery = 3 * time.Second

// clusterLoad is what a node has measured of its load, and its access to that of the other nodes.
type clusterLoad struct {
	node     *Node
	recorder history.Recorder
	gauge    *load.Gauge // nil if the world has no CPU time
	problems atomic.Pointer[[]kv.Problem]

	hot     *survey.Question[load.Query, load.Report]
	history *survey.Question[historyQuery, []history.Point]
}

type historyQuery struct{ SinceMs int64 }

// newClusterLoad registers the questions. The mesh has not started yet.
func newClusterLoad(n *Node) *clusterLoad {
	l := &clusterLoad{node: n}
	l.problems.Store(new([]kv.Problem))
	if w := n.world; w.CPUTime != nil {
		l.gauge = load.NewGauge(n.shards.Load(), load.Machine{Now: w.Now, CPUTime: w.CPUTime, Capacity: w.Cores, Saturated: l.saturated})
	}
	l.hot = survey.Register(n.survey, peer.MethodHot, func(_ context.Context, q load.Query) (load.Report, error) {
		return n.shards.Load().Hot(q), nil
	})
	l.history = survey.Register(n.survey, peer.MethodHistory, func(_ context.Context, q historyQuery) ([]history.Point, error) {
		return l.recorder.Since(q.SinceMs), nil
	})
	return l
}

// start begins to record the history and to look for hot keys. stop ends that and waits for it.
func (l *clusterLoad) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { l.recorder.Run(ctx, l.gauges) })
	running.Go(func() {
		for {
			limit := cmp.Or(l.node.machine.State().Config().SplitLoad, kv.DefaultClusterConfig().SplitLoad)
			problems := l.node.shards.Load().Problems(limit, l.shardOf)
			l.problems.Store(&problems)
			if l.gauge != nil {
				l.gauge.Refresh(limit)
			}
			if !task.Pause(ctx, hotKeysEvery) {
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// annotate adds the node's CPU time and the work of its replicas to a report, and paces background work
// by them.
func (l *clusterLoad) annotate(report *metapb.NodeReport) {
	if l.gauge != nil && l.node.Level() >= kv.Level5 {
		l.gauge.Annotate(report)
		l.node.pacer.Allow(l.gauge.Spare())
	}
}

func (l *clusterLoad) saturated() bool {
	overload := l.node.queue.Status().Overload
	return overload != nil && overload.Lack != admission.LackPeers
}

func (l *clusterLoad) gauges() (g history.Gauges) {
	g.Reads, g.Writes = l.node.shards.Load().Total()
	g.DiskUsed, g.DiskFree = l.node.diskUsed()
	return g
}

// shardOf returns the shard that owns a key, 0 if it is not known.
func (l *clusterLoad) shardOf(key []byte) kv.ShardID {
	d, _ := l.node.shards.Map().Lookup(key)
	return kv.ShardID(d.GetShard())
}

// Hot implements gateway.Load.
func (l *clusterLoad) Hot(ctx context.Context, q load.Query) (load.Report, []kv.MissingNode) {
	var reports []load.Report
	missing := l.hot.AskAll(ctx, 0, q, func(_ kv.NodeInfo, r load.Report) { reports = append(reports, r) })
	all := load.Merge(q, reports...)
	for i := range all.Keys {
		all.Keys[i].Shard = l.shardOf(all.Keys[i].Key)
	}
	return all, missing
}

// History implements gateway.Load.
func (l *clusterLoad) History(ctx context.Context, sinceMs int64) ([]history.Point, []kv.MissingNode) {
	sum := history.Sum{}
	missing := l.history.AskAll(ctx, 0, historyQuery{sinceMs}, func(_ kv.NodeInfo, points []history.Point) { sum.Add(points) })
	return sum.Points(), missing
}
