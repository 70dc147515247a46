package admission

import (
	"errors"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// callsMax bounds the calls that are at shards, and failingMax those among them whose shards are unavailable.
	// The latter is half of the connections of one address. See overShare for which shards a bound applies to.
	callsMax, failingMax = 3072, 1024
	// callsLeast is how many calls any shard may have.
	callsLeast = 16
	// patientFactor multiplies those bounds for calls that should not be refused, such as renewals.
	patientFactor = 4
	// strainedDivisor divides failingMax on a strained node: the calls all go on at once when their shard is back.
	strainedDivisor = 4
	// bytesMax bounds the memory of the calls that wait. A call of up to bytesSmall is not refused for it.
	bytesMax, bytesSmall = 32 << 20, 64 << 10
	// silentAfter is how long a shard may respond to none of its calls before further ones count as waiting.
	silentAfter = 300 * time.Millisecond
)

// ErrShardFull is the cause of the error with which Begin refuses a visit. The caller should not retry.
var ErrShardFull = errors.New("too many requests wait for the shard")

// usage is what the calls at one shard, or at all shards, add up to.
type usage struct {
	calls   int
	waiting int   // of the calls
	failing int   // of those that wait
	bytes   int64 // of those that wait
}

// shards accounts for the calls that are at shards. Queue.mu guards it.
type shards struct {
	byID    map[kv.ShardID]*shard
	working map[*Call]struct{} // calls that are at a shard, and were not expected to wait there
	total   usage              // a call with parts at several shards counts once; waiting is not used

	withFailing, withBytes int // numbers of shards
}

// shard exists while a call is at it.
type shard struct {
	usage
	id        kv.ShardID
	since     time.Time
	responded time.Time
	back      chan struct{} // closed at the next response; nil unless a call has asked for it
}

func (s *shard) silent(now time.Time) bool {
	return now.Sub(s.since) > silentAfter && now.Sub(s.responded) > silentAfter
}

func (s *shard) unavailable(now time.Time) bool {
	return s.failing > 0 && now.Sub(s.responded) > silentAfter
}

// overShare reports whether a bound is reached, and one of several shards has at least its equal share of it.
// So no shard is refused because of the calls that wait for others.
func overShare(own, total, bound, shards int) bool {
	return total >= bound && own >= max(bound/shards, callsLeast)
}

// bytesFree is the counterpart of overShare for memory.
func (all *shards) bytesFree(s *shard) int64 {
	return max(0, bytesMax-all.total.bytes, bytesMax/int64(max(all.withBytes, 1))-s.bytes)
}

// full reports whether a shard takes no further call.
func (all *shards) full(s *shard, c *Call, step Step, strained bool, now time.Time) bool {
	calls, failing := callsMax, failingMax
	patient := step.HoldsLocks || c.Origin == FromNode || c.Sender.Patient || c.Sender.Lane == LaneUrgent
	switch {
	case patient:
		calls, failing = calls*patientFactor, failing*patientFactor
	case strained:
		failing /= strainedDivisor
	}
	if overShare(s.calls, all.total.calls, calls, len(all.byID)) {
		return true
	}
	if step.AnyReplica || !s.unavailable(now) {
		return false
	}
	large := c.Bytes > bytesSmall && !c.Paced && !patient
	return overShare(s.failing, all.total.failing, failing, all.withFailing) || large && all.bytesFree(s) == 0
}

// count adds a visit if n is 1, and removes it if n is -1.
func (all *shards) count(v *Visit, n int) {
	s, c := v.shard, v.call
	s.calls += n
	all.total.calls += addAndCross(&c.visits, n)
	if v.waits {
		s.waiting += n
		all.withBytes += addAndCross(&s.bytes, int64(n)*c.Bytes)
		all.total.bytes += int64(n) * c.Bytes
	}
	if v.step.Failing {
		all.withFailing += addAndCross(&s.failing, n)
		all.total.failing += addAndCross(&c.failing, n)
	}
	if n > 0 && !v.waits {
		c.latest, all.working[c] = s, struct{}{}
	} else if c.visits == 0 {
		delete(all.working, c)
	}
	if s.calls == 0 {
		delete(all.byID, s.id)
	}
}

// addAndCross adds n to a counter. It returns 1 if the counter has left zero, -1 if it has reached zero, or else 0.
func addAndCross[T int | int64](counter *T, n T) int {
	before := min(*counter, 1)
	*counter += n
	return int(min(*counter, 1) - before)
}

// HoldsBytes reports whether calls that wait hold much memory. If not, a caller can skip BytesFree. It is cheap.
func (q *Queue) HoldsBytes() bool { return q != nil && q.heavy.Load() }

// BytesFree returns how much more memory requests for a shard should take, given those that already wait for it.
// It also reports whether any do.
func (q *Queue) BytesFree(id kv.ShardID) (free int64, waiting bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.shards.byID[id]
	if s == nil || s.waiting == 0 {
		return bytesMax, false
	}
	return q.shards.bytesFree(s), true
}

// Unavailable reports whether calls wait for a shard that no node serves.
func (q *Queue) Unavailable(id kv.ShardID) bool {
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.shards.byID[id]
	return s != nil && s.unavailable(time.Now())
}
