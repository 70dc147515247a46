package placement

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	eventsApart   = time.Second // minimum interval between writes
	eventsPending = 1024        // more than that are dropped, the newest first
)

// eventLog gathers the events that the meta leader observes until they are written to the meta
// shard.
type eventLog struct {
	state func() *meta.State
	now   func() time.Time

	mu      sync.Mutex
	pending []*metapb.Event
	last    time.Time
}

func (e *eventLog) add(at time.Time, kind string, node kv.NodeID, shard kv.ShardID, detail string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.pending) < eventsPending {
		e.pending = append(e.pending, &metapb.Event{
			TimeMs: at.UnixMilli(), Kind: kind, Node: uint64(node), Shard: uint64(shard), Detail: shorten(detail),
		})
	}
}

// latest returns the newest event that matches, written or not, nil if none is kept.
func (e *eventLog) latest(matches func(*metapb.Event) bool) *metapb.Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, events := range [][]*metapb.Event{e.pending, e.state().Events()} {
		for _, event := range slices.Backward(events) {
			if matches(event) {
				return event
			}
		}
	}
	return nil
}

// liveness is the tracker's hook. A new meta leader has heard of no node yet, and its predecessor may be
// the one that died. So its first verdict on a node is compared with the events.
func (e *eventLog) liveness(node kv.NodeID, was, now plan.Liveness) {
	if was == plan.Unheard {
		was = plan.Alive
		last := e.latest(func(event *metapb.Event) bool {
			return event.Node == uint64(node) && (event.Kind == meta.EventNodeDead || event.Kind == meta.EventNodeBack)
		})
		if last.GetKind() == meta.EventNodeDead {
			was = plan.Dead
		}
	}
	switch name := e.state().NodeName(uint64(node)); {
	case was == plan.Alive && now == plan.Dead:
		e.add(e.now(), meta.EventNodeDead, node, 0, "node "+name+" has stopped reporting")
	case was == plan.Dead && now == plan.Alive:
		e.add(e.now(), meta.EventNodeBack, node, 0, "node "+name+" reports again")
	}
}

// lead is the tracker's hook. The first reports to a new meta leader mostly describe old elections. One
// of them is news if the events name another leader.
func (e *eventLog) lead(shard kv.ShardID, node kv.NodeID, term uint64, early bool) {
	if early {
		last := e.latest(func(event *metapb.Event) bool { return event.Kind == meta.EventLeader && event.Shard == uint64(shard) })
		if last == nil || last.Node == uint64(node) {
			return
		}
	}
	e.add(e.now(), meta.EventLeader, node, shard, fmt.Sprintf("node %s leads shard %s in term %d", e.state().NodeName(uint64(node)), shard, term))
}

// step returns the step that writes the pending events, if it is time for that.
func (e *eventLog) step(now time.Time) (plan.Step, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.pending) == 0 || now.Sub(e.last).Abs() < eventsApart {
		return plan.Step{}, false
	}
	e.last = now
	n := min(len(e.pending), meta.EventsPerCommand)
	events := e.pending[:n:n]
	e.pending = e.pending[n:]
	return plan.Step{Kind: plan.StepEvents, Text: fmt.Sprintf("write %d events", n),
		Command: &metapb.Command{Body: &metapb.Command_AppendEvents{AppendEvents: &metapb.AppendEvents{Events: events}}}}, true
}

// sent keeps the events for the next write if this one failed.
func (e *eventLog) sent(events []*metapb.Event, err error) {
	if err == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.pending = append(events, e.pending...)
	e.pending = e.pending[:min(len(e.pending), eventsPending)]
}
