package server

import (
	"context"
	"runtime/debug"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/metrics"
)

// newGateway returns the node's gateway. The servers of all protocols share it, and so its limits.
// The caller calls stop after the last request.
func (p *process) newGateway(ctx context.Context, tokens gateway.Access) (_ *gateway.Gateway, stop func()) {
	o := gateway.Options{
		Data:       p.node.Router(),
		Access:     tokens,
		Level:      p.node.Level,
		Limits:     p.config.Clients.limits(debug.SetMemoryLimit(-1)),
		Load:       p.node.load,
		SlowLog:    p.node.slowLog,
		Queue:      p.node.queue,
		KeyspaceOf: p.node.keyspaceOf,
		ShardOf:    p.node.load.shardOf,
		Count: func(o gateway.Operation) {
			p.meter.Operation(metrics.Operation(o))
			p.node.load.recorder.Observe(o.Op, o.Code, o.Duration, o.Waited)
		},
	}
	stop = func() {}
	if tracer := p.startTracing(ctx); tracer != nil {
		o.Trace, stop = tracer.Trace, tracer.Close
	}
	return gateway.New(o), stop
}

// keyspaceOf returns the name of the keyspace that holds a key, "" if there is none.
func (n *Node) keyspaceOf(key []byte) string {
	if rule := n.machine.State().RuleAt(key); rule.GetKeyspace() != nil {
		return rule.Name
	}
	return ""
}

// describeShard returns the descriptor of a shard, nil if it is not known.
func (n *Node) describeShard(id kv.ShardID) *kvpb.ShardDescriptor {
	return n.machine.State().Shard(id).GetCurrent()
}
