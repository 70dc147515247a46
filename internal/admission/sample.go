package admission

import "time"

// reading is the scheduler's average delay, and when the next sample is due.
type reading struct {
	delay time.Duration
	due   time.Time
}

// watchLocked has the queue take samples, if it does not do so yet. The next follows after a time.
func (q *Queue) watchLocked(now time.Time, after time.Duration) {
	switch {
	case q.closed:
	case q.due.IsZero():
		q.limiter.resume(now)
		q.epochAt = now
		q.scheduleLocked(now, after)
	case after == sampleSoon && !q.limiter.waited && q.limiter.delay < delayIdle && q.timer.Stop():
		q.scheduleLocked(now, after) // a burst begins
	}
}

func (q *Queue) scheduleLocked(now time.Time, after time.Duration) {
	if q.due = now.Add(after); q.timer == nil {
		q.timer = time.AfterFunc(after, q.sample)
	} else {
		q.timer.Reset(after)
	}
	q.reading.Store(&reading{delay: q.limiter.delay, due: q.due})
}

// sample measures how long a goroutine waits for a processor, and adjusts the limit. The goroutine of a
// timer goes ahead of all others, so it first joins the end of their queue.
func (q *Queue) sample() {
	woken := time.Now()
	q.yield()
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	own, forwarded := &q.lines[0], &q.lines[1]
	q.limiter.peak = max(q.limiter.peak, own.cost(), int(forwarded.load()))
	waiting := own.waiting.Load()+forwarded.waiting.Load() > 0
	q.limiter.noteStrain(now, now.Sub(q.due), now.Sub(woken), waiting)
	growing := q.limiter.sample(now, now.Sub(q.due), waiting)
	// The relief itself may empty the queue, so only spare CPU time ends it.
	if waiting && q.limiter.delay > delaySevere || !q.pressedAt.IsZero() && q.limiter.delay > delayBusy {
		if q.pressedAt.IsZero() {
			q.reportLocked(true)
		}
		q.pressedAt = now
	}
	if q.limiter.saturated(now) && waiting {
		q.tally.lack = q.limiter.lack(now)
	}
	if now.Sub(q.epochAt) >= epoch {
		if !q.pressedAt.IsZero() {
			q.reportLocked(now.Sub(q.pressedAt) < pressureKept)
		}
		q.epoch, q.epochAt = q.epoch+1, now
		own.running, forwarded.running = [2]int{0, own.running[0]}, [2]int{0, forwarded.running[0]}
		q.limiter.shields = q.tally.oneFloods()
		q.tally.age(now)
		for _, s := range [...]shedders{own.shedders, own.flooders, forwarded.shedders, forwarded.flooders} {
			s.prune(now)
		}
	}
	q.parkSilentLocked(now)
	q.dispatchLocked(now)
	switch {
	case growing:
		q.scheduleLocked(now, sampleSoon)
	case own.cost()+forwarded.cost()+q.shards.total.calls > 0 || !q.pressedAt.IsZero():
		q.scheduleLocked(now, sampleEvery)
	default:
		q.due = time.Time{}
		q.reading.Store(nil)
	}
}

func (q *Queue) reportLocked(pressed bool) {
	if !pressed {
		q.pressedAt = time.Time{}
	}
	if q.pressure != nil {
		q.pressure(pressed)
	}
}
