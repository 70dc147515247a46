package admission

import (
	"math"
	"time"
)

const (
	// latencyTarget is how long admitted requests may take on average while the node is saturated. More
	// requests at once share log entries, and so cost less; but their clients must still be waiting.
	latencyTarget = 400 * time.Millisecond
	// latencyOfRefusals is added to that, times the share of requests that are refused. Refusals delay the
	// admitted requests however few those are, and a lower limit would only bring more refusals.
	latencyOfRefusals = 150 * time.Millisecond
	// latencyShielded replaces both while one sender floods the node and others use it too. Their slowest
	// requests take several times the average. The flood pays for it with a lower rate.
	latencyShielded = 200 * time.Millisecond
	// slowestCounted keeps a few very slow requests from deciding the average.
	slowestCounted = 4 * latencyTarget
	// delayBusy is the average delay of the scheduler from which the processors count as saturated.
	delayBusy = 8 * time.Millisecond
	// delaySevere is the delay from which they are what the node lacks most. A node that is only fully used stays below.
	delaySevere = 32 * time.Millisecond
	// delayIdle is the delay below which they clearly have room.
	delayIdle = 2 * time.Millisecond
	// delayMax is the longest delay that is accepted. A heartbeat and its response wait for the
	// scheduler several times, and have a second in all.
	delayMax = 100 * time.Millisecond
	// delayShielded replaces it along with latencyShielded: a write waits ten times, however fast a flood of reads is.
	delayShielded = 30 * time.Millisecond
	// smoothing is the time over which the delay is averaged.
	smoothing = 250 * time.Millisecond
	// lackKept is how long a lack counts after it was reported.
	lackKept = time.Second
	// lastingSamples is over how many samples the lasting delay is averaged.
	lastingSamples = 10
	// strainKept is how long a node counts as strained after the last sign of it.
	strainKept = 2 * time.Second
	// forgetAfter is how long a limit is kept that no request has had to wait for.
	forgetAfter = 10 * time.Second

	leastPerProcessor = 12
	firstPerProcessor = 32
	limitMax          = 1 << 16
)

// Lack is what a saturated node is short of.
type Lack int

// The lacks.
const (
	LackCPU   Lack = iota
	LackLog        // writes arrive faster than one of its shards can log them
	LackPeers      // nodes that it forwards requests to refuse them
)

// limiter finds the cost that may run at once.
//
// Slow requests alone do not lower the limit: they may wait for a distant majority, or for an election.
// It falls if the node is saturated too, which means that goroutines wait for a processor, writes
// for a place in a log, or forwarded requests for another node.
type limiter struct {
	limit, least, first float64

	delay    time.Duration // the average
	sampled  time.Time
	reported time.Time // when the last other lack was
	other    Lack
	cutAt    time.Time // when the limit was last lowered, or a lack reported
	usedAt   time.Time // when a request last had to wait
	shields  bool      // see latencyShielded

	// Averages that no single sample can make severe: of the whole delay, and of the part behind other goroutines.
	lasting, own time.Duration
	strainedAt   time.Time

	period
}

// period is what has happened since the limit was last judged.
type period struct {
	began    time.Time
	peak     int // the greatest cost that ran in one line
	waited   bool
	finished int
	shed     int
	took     time.Duration // the sum
}

func newLimiter(processors int) limiter {
	first := float64(firstPerProcessor * processors)
	return limiter{limit: first, first: first, least: float64(leastPerProcessor * processors)}
}

// resume begins to measure after a time without samples.
func (l *limiter) resume(now time.Time) {
	l.period, l.lasting, l.own = period{began: now}, 0, 0
	l.forget(now)
}

// forget returns to the first limit: the next load may be of another kind.
func (l *limiter) forget(now time.Time) {
	if now.Sub(l.usedAt) > forgetAfter && float64(l.peak) < l.first {
		l.limit = l.first
	}
}

// finish notes a request that has succeeded.
func (l *limiter) finish(took time.Duration) {
	l.finished++
	l.took += min(took, slowestCounted)
}

// report notes a lack. A refusal by another node counts as a very slow request: it may arrive within the target,
// and the node would then go on forwarding more than the other one can serve.
func (l *limiter) report(what Lack, now time.Time) {
	if l.other, l.reported, l.cutAt = what, now, now; what == LackPeers {
		l.finish(slowestCounted)
		l.strainedAt = now
	}
}

func (l *limiter) saturated(now time.Time) bool {
	return l.delay > delayBusy || now.Sub(l.reported) < lackKept
}

// strained reports whether the node, or one that it forwards to, has lately been very short of CPU time.
func (l *limiter) strained(now time.Time) bool { return now.Sub(l.strainedAt) < strainKept }

// noteStrain takes a sample of the delay, and of the part that was spent behind this process's own goroutines. Only
// that part shows a strain. On a shared machine, the whole process is late at times however little it does.
func (l *limiter) noteStrain(now time.Time, delay, own time.Duration, waiting bool) {
	l.lasting += (min(delay, delayMax) - l.lasting) / lastingSamples
	l.own += (min(own, delayMax) - l.own) / lastingSamples
	held := waiting && l.strained(now) && l.own > delayBusy // the limit may be what keeps it from being severe
	if l.own > delaySevere || held {
		l.strainedAt = now
	}
}

// late reports whether the lasting delay is at least half of a severe one.
func (l *limiter) late() bool { return l.lasting > delaySevere/2 }

// lack returns what a saturated node is shortest of.
func (l *limiter) lack(now time.Time) Lack {
	if l.delay > delaySevere || now.Sub(l.reported) >= lackKept {
		return LackCPU
	}
	return l.other
}

// sample takes a measurement of the scheduler's delay, and adjusts the limit. It reports whether the
// limit is growing fast, so that the next sample should follow soon.
func (l *limiter) sample(now time.Time, delay time.Duration, waiting bool) (growing bool) {
	weight := min(1, float64(now.Sub(l.sampled))/float64(smoothing))
	l.delay += time.Duration(weight * float64(delay-l.delay))
	l.sampled = now
	if l.waited = l.waited || waiting; l.waited {
		l.usedAt = now
	}
	mean := l.took / time.Duration(max(l.finished, 1))
	target := latencyTarget + latencyOfRefusals*time.Duration(l.shed)/time.Duration(max(l.shed+l.finished, 1))
	accepted := delayMax
	if l.shields {
		target, accepted = latencyShielded, delayShielded
	}
	careful := now.Sub(l.cutAt) < forgetAfter || l.saturated(now)
	switch {
	case delay > 2*delayMax:
		l.lower(now, 0.7)
	case waiting && delay < delayIdle && l.delay < delayIdle && !careful:
		l.limit *= 2
		growing = true
	case now.Sub(l.began) < mean:
		return false // the last change has not shown its effect yet
	case l.delay > accepted:
		l.lower(now, 0.8)
	case mean > target && l.saturated(now):
		l.lower(now, math.Sqrt(float64(target)/float64(mean)))
	case !l.waited:
		l.forget(now)
	case l.shed > l.finished && l.saturated(now) && now.Sub(l.began) < latencyTarget:
		return false // the mean would cover only the fast requests of a flood
	case l.finished == 0 || mean > target:
		if now.Sub(l.began) < latencyTarget && careful {
			return false
		}
		l.limit *= 1.25 // they wait for something else than this node
	default:
		l.limit *= min(2, math.Sqrt(float64(target)/float64(mean+1)))
	}
	l.limit = min(l.limit, limitMax)
	l.period = period{began: now}
	return growing
}

// lower lowers the limit, starting from what really ran.
func (l *limiter) lower(now time.Time, factor float64) {
	l.cutAt = now
	l.limit = max(l.least, min(l.limit, float64(l.peak))*factor)
}
