package placement

import (
	"time"

	"github.com/quorate-db/quorate/placement/internal/spread"
	"github.com/quorate-db/quorate/placement/plan"
)

// The events of spreading load: a new layout, and each step towards it.
const (
	eventLoadPlan = "load-plan"
	eventLoadStep = "load-step"
)

// heldGoal is the loop's goal, and when it was last revised.
type heldGoal struct {
	spread.Goal
	revised time.Time
}

// reviseGoal updates the goal, also in the input. Reports change no faster than once in a plan.Tick.
func (l *loop) reviseGoal(in *plan.Input) {
	l.mu.Lock()
	due := in.Now.Sub(l.goal.revised) >= plan.Tick
	l.mu.Unlock()
	if !due {
		return
	}
	goal := plan.Revise(*in)
	if !goal.Made.Equal(in.Goal.Made) {
		l.log.Info("spreading load", "plan", goal.Summary)
		l.events.add(in.Now, eventLoadPlan, 0, 0, goal.Summary)
	}
	in.Goal = goal
	l.setGoal(heldGoal{goal, in.Now})
}

func (l *loop) setGoal(g heldGoal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.goal = g
}
