package server

import (
	"time"

	"github.com/quorate-db/quorate/internal/auth"
	"github.com/quorate-db/quorate/internal/slowlog"
	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/router"
)

// surveys holds what a node keeps for itself, and shows to the other nodes on request.
type surveys struct {
	survey    *survey.Survey
	auditLogs *auth.AuditLogs
	load      *clusterLoad
	slowLog   *slowlog.Log
	debugging debugging
}

// openSurveys registers the questions that the node answers. The mesh has not started yet.
func (n *Node) openSurveys() {
	n.survey = survey.New(n.mesh, n.memberNames)
	n.auditLogs = auth.NewAuditLogs(n.survey)
	n.load = newClusterLoad(n)
	n.slowLog = slowlog.New(n.survey, func() time.Duration { return time.Duration(n.machine.State().Config().SlowThreshold) }, n.log)
	n.debugging = newDebugging(n.survey, n.world.Metrics)
}

// routerHooks adds the slow log to the world's hooks.
func (n *Node) routerHooks() router.Hooks {
	hooks := n.world.Hooks.Router
	hooks.Failed = n.slowLog.AddAttempt
	return hooks
}

// SlowLog returns the node's slow requests, for its gateway.
func (s *surveys) SlowLog() *slowlog.Log { return s.slowLog }

// memberNames returns the ids and names of the nodes that this node knows. It does not need the meta
// leader.
func (n *Node) memberNames() (out []kv.NodeInfo) {
	for _, m := range n.machine.State().Members() {
		out = append(out, kv.NodeInfo{ID: kv.NodeID(m.Id), Name: m.Name})
	}
	return out
}
