package selfcheck

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// jumpMin is the smallest step of the wall clock that counts as a jump.
	jumpMin = time.Second
	// jumpPatience is how long a jump has to last before the node follows it.
	jumpPatience = 5 * time.Minute
	// jumpRemembered is how long a jump is still reported after it has ended.
	jumpRemembered = 10 * time.Minute
)

// trustedClock is the wall clock without its jumps (protocols.md rule 8: clocks are bounded). A
// shard's time never goes back, so a few seconds of a wrong time would delete keys and history for
// good. After a jump, the clock continues by the monotonic one until the jump has lasted for
// jumpPatience, or most other nodes confirm it.
type trustedClock struct {
	wall, monotonic func() time.Time
	log             *slog.Logger

	mu        sync.Mutex
	confirms  func(time.Time) bool // reports whether most other nodes have that time; may be nil
	last, at  time.Time            // the last trusted wall time, and the monotonic time then
	jump      clockJump            // the latest one
	suspended bool                 // the wall clock is not followed
}

// clockJump is a step of the wall clock against the monotonic one.
type clockJump struct {
	by       time.Duration
	began    time.Time // monotonic
	asked    time.Time // monotonic; when the other nodes' clocks were last compared
	reverted time.Time // monotonic; zero unless the wall clock has returned
}

func newTrustedClock(wall, monotonic func() time.Time, log *slog.Logger) *trustedClock {
	c := &trustedClock{wall: wall, monotonic: monotonic, log: log}
	if c.monotonic == nil {
		c.monotonic = time.Now
	}
	c.last, c.at = c.wall(), c.monotonic()
	return c
}

// confirmWith sets the function that compares a time with the other nodes' clocks.
func (c *trustedClock) confirmWith(confirms func(time.Time) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.confirms = confirms
}

// Now returns the trusted time.
func (c *trustedClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall, at := c.read()
	expected := c.last.Add(at.Sub(c.at))
	by := wall.Round(0).Sub(expected.Round(0))
	switch {
	case by.Abs() < jumpMin:
		if c.suspended {
			c.jump.reverted = at
			c.log.Info("the wall clock is right again")
		}
	case !c.acceptsLocked(wall, at, by):
		return expected
	default:
		c.log.Warn("following the wall clock after its jump", "by", by.Round(time.Millisecond))
		c.jump = clockJump{}
	}
	c.last, c.at, c.suspended = wall, at, false
	return wall
}

// read returns both clocks at one moment. A process that is stopped between two readings must not
// mistake that for a jump.
func (c *trustedClock) read() (wall, at time.Time) {
	for {
		before := c.monotonic()
		wall, at = c.wall(), c.monotonic()
		if at.Sub(before) < jumpMin/4 {
			return wall, at
		}
	}
}

// acceptsLocked records a jump, and reports whether to follow it.
func (c *trustedClock) acceptsLocked(wall, at time.Time, by time.Duration) bool {
	if !c.suspended || (by-c.jump.by).Abs() >= jumpMin {
		c.jump, c.suspended = clockJump{by: by, began: at}, true
		c.log.Warn("the wall clock has jumped; continuing with the earlier time", "by", by.Round(time.Millisecond), "for", jumpPatience)
	}
	if at.Sub(c.jump.began) >= jumpPatience {
		return true
	}
	if c.confirms == nil || at.Sub(c.jump.asked) < jumpMin/4 {
		return false
	}
	c.jump.asked = at
	return c.confirms(wall)
}

// problem returns a jump that lasts or has ended recently, nil if there is none.
func (c *trustedClock) problem() *kv.Problem {
	now := c.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	j, at := c.jump, c.monotonic()
	if j.by == 0 || !c.suspended && at.Sub(j.reverted) > jumpRemembered {
		return nil
	}
	direction := "ahead"
	if j.by < 0 {
		direction = "back"
	}
	p := &kv.Problem{Code: "clock-jumped", Severity: kv.SeverityWarning, SinceMs: now.Add(-at.Sub(j.began)).UnixMilli(),
		Summary: fmt.Sprintf("its clock has jumped %s %s; the node keeps the earlier time for another %s",
			j.by.Abs().Round(time.Second), direction, (jumpPatience - at.Sub(j.began)).Round(time.Second)),
		Help: "nothing, if the new time is right; otherwise correct the clock now, before any restart of the node"}
	if !c.suspended {
		p.Severity, p.Help = kv.SeverityInfo, "check that machine's time servers"
		p.Summary = fmt.Sprintf("its clock jumped %s %s for %s; the node did not follow it",
			j.by.Abs().Round(time.Second), direction, j.reverted.Sub(j.began).Round(time.Second))
	}
	return p
}
