package admission

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// visit starts clients whose requests compute, take one step that lasts a time, and compute again.
func (n *node) visit(clients int, step Step, lasts, work time.Duration) *results {
	out := &results{}
	request := func() error {
		ticket, err := n.Enter(n.ctx, Request{Cost: 1})
		if err != nil {
			return err
		}
		defer ticket.Leave(true)
		call := &Call{Context: n.ctx, Queue: n.Queue, Ticket: &ticket}
		defer call.End()
		n.compute(work / 2)
		v, err := Begin(call, step)
		if err != nil {
			return err
		}
		time.Sleep(lasts)
		n.compute(work / 2)
		v.End(step.Idle > 0)
		return nil
	}
	for i := range clients {
		n.clients.Go(func() {
			time.Sleep(time.Duration(i) * time.Second / time.Duration(clients))
			for n.ctx.Err() == nil {
				if request() == nil {
					out.served.Add(1)
				} else {
					out.refused.Add(1)
					time.Sleep(time.Second)
				}
			}
		})
	}
	return out
}

func TestWaitingRequestsDisplaceNoneOnANodeThatIsPausedAtTimes(t *testing.T) {
	const trip, work = 600 * time.Millisecond, 20 * time.Microsecond
	for name, c := range map[string]struct {
		step  Step
		lasts time.Duration
	}{
		"unavailable": {Step{Shard: 2, Failing: true}, 5 * time.Second},
		"silent":      {Step{Shard: 2, First: true}, 5 * time.Second},
		"distant":     {Step{Shard: 2, First: true, Idle: trip}, trip},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(t *testing.T, n *node) {
				waiting := n.visit(500, c.step, c.lasts, work)
				healthy := n.visit(4, Step{Shard: 3, First: true, Idle: time.Millisecond}, 10*time.Millisecond, work)
				for range 4 {
					n.compute(300 * time.Millisecond)
					time.Sleep(2700 * time.Millisecond)
				}
				s := n.Status()
				if refused := waiting.refused.Load() + healthy.refused.Load(); refused > 0 || s.Running > 20 || s.Parked < 450 {
					t.Errorf("%d were refused: %+v", refused, s)
				}
			})
		})
	}
}

func TestFloodForADistantShardIsStillLimited(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		const trip = 300 * time.Millisecond
		flood := n.visit(1500, Step{Shard: 2, First: true, Idle: trip}, trip, time.Second/capacity)
		time.Sleep(10 * time.Second)
		n.delayMax.Store(0)
		rate := flood.rate()
		if delay := time.Duration(n.delayMax.Load()); rate < capacity*3/4 || delay > 700*time.Millisecond {
			t.Errorf("%d of %d requests per second, with a delay of %s", rate, capacity, delay)
		}
	})
}

func TestFullShardRefusesOnlyItsOwnRequests(t *testing.T) {
	for name, c := range map[string]struct {
		step  Step
		bytes int64
		fit   int
	}{
		"unavailable": {Step{Failing: true}, 0, failingMax},
		"large":       {Step{Failing: true}, 1 << 20, bytesMax >> 20},
		"distant":     {Step{Idle: time.Second}, 0, callsMax},
	} {
		onNode(t, func(t *testing.T, n *node) {
			var visits []Visit
			begin := func(shard kv.ShardID, lane Lane) error {
				c.step.Shard, c.step.First = shard, true
				v, err := Begin(&Call{Context: context.Background(), Queue: n.Queue, Sender: Sender{Lane: lane}, Bytes: c.bytes}, c.step)
				visits = append(visits, v)
				return err
			}
			for range c.fit {
				if err := begin(2, LaneSmall); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			if err := begin(2, LaneSmall); !errors.Is(err, ErrShardFull) || n.Status().Overload != nil {
				t.Errorf("%s: beyond the bound: %v, %+v", name, err, n.Status())
			}
			if err := errors.Join(begin(2, LaneUrgent), begin(3, LaneSmall), begin(3, LaneSmall)); err != nil {
				t.Errorf("%s: a renewal, or another shard: %v", name, err)
			}
			for _, v := range visits {
				v.End(false)
			}
			if s := n.shards; len(s.byID)+len(s.working)+s.withBytes+s.withFailing != 0 || s.total != (usage{}) {
				t.Errorf("%s: left behind: %+v", name, s)
			}
		})
	}
}

func TestBusyNeighboursAreNoStrain(t *testing.T) {
	for own, want := range map[time.Duration]bool{time.Millisecond: false, 70 * time.Millisecond: true} {
		l, now := newLimiter(2), time.Now()
		for range 2 * lastingSamples {
			l.noteStrain(now, 80*time.Millisecond, own, true)
		}
		if l.strained(now) != want {
			t.Errorf("%s behind its own goroutines: strained: %t", own, !want)
		}
	}
}
