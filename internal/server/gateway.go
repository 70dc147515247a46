package server

import (
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/metrics"
)

// newGateway returns the node's gateway. The servers of all protocols share it, and so its limits.
func (p *process) newGateway(tokens gateway.Access) *gateway.Gateway {
	return gateway.New(gateway.Options{
		Data:       p.node.Router(),
		Access:     tokens,
		Level:      p.node.Level,
		Limits:     p.config.Clients.limits(),
		Load:       p.node.load,
		SlowLog:    p.node.slowLog,
		Queue:      p.node.queue,
		KeyspaceOf: p.node.keyspaceOf,
		Count: func(o gateway.Operation) {
			p.meter.Operation(metrics.Operation(o))
			p.node.load.recorder.Observe(o.Op, o.Code, o.Duration, o.Waited)
		},
	})
}

// keyspaceOf returns the name of the keyspace that holds a key, "" if there is none.
func (n *Node) keyspaceOf(key []byte) string {
	if rule := n.machine.State().RuleAt(key); rule.GetKeyspace() != nil {
		return rule.Name
	}
	return ""
}
