package gateway

import "github.com/quorate-db/quorate/internal/gateway/limit"

// budgets are those of a node, or one client's shares of them.
type budgets struct {
	data, streams, watches, sessions limit.Budget // requests in flight
	waiting                          limit.Budget // requests
	bodies, answers                  limit.Budget // bytes

	// further replaces answers for a client that holds a response already. All such responses together get
	// half of the node's budget, so that a few addresses cannot fill it, however they read.
	further limit.Budget
}

func (b *budgets) initNode(l *Limits) {
	b.data = limit.NewBudget(int64(l.DataInFlight), nil)
	b.streams = limit.NewBudget(int64(l.StreamsInFlight), nil)
	b.watches = limit.NewBudget(int64(l.WatchesInFlight), nil)
	b.sessions = limit.NewBudget(sessionsMax, nil)
	b.waiting = limit.NewBudget(waitingMax, nil)
	b.bodies = limit.NewBudget(l.BodyBytesInFlight, nil)
	b.answers = limit.NewBudget(l.AnswerBytesInFlight, nil)
	b.further = limit.NewBudget(l.AnswerBytesInFlight/2, &b.answers)
}

func (b *budgets) initClient(l *Limits, node *budgets) {
	b.data = limit.NewBudget(int64(l.DataPerClient), &node.data)
	b.streams = limit.NewBudget(int64(l.StreamsPerClient), &node.streams)
	b.watches = limit.NewBudget(int64(l.WatchesPerClient), &node.watches)
	b.sessions = limit.NewBudget(SessionsPerClientMax, &node.sessions)
	b.waiting = limit.NewBudget(WaitingPerClientMax, &node.waiting)
	b.bodies = limit.NewBudget(l.BodyBytesPerClient, &node.bodies)
	b.answers = limit.NewBudget(l.AnswerBytesPerClient, &node.answers)
	b.further = b.answers.Under(&node.further)
}

// budgetsOf returns the shares of a connection's client, or the node's budgets if p is nil.
func (g *Gateway) budgetsOf(p *Place) *budgets {
	if p == nil {
		return &g.budgets
	}
	return &p.client.budgets
}
