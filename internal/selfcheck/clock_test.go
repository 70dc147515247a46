package selfcheck

import (
	"log/slog"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// testClocks is a trusted clock on a machine whose time the test sets.
type testClocks struct {
	*trustedClock
	right time.Time
	off   time.Duration // of the wall clock
}

func newTestClocks() *testClocks {
	c := &testClocks{right: time.Unix(1_800_000_000, 0)}
	c.trustedClock = newTrustedClock(
		func() time.Time { return c.right.Add(c.off) },
		func() time.Time { return c.right },
		slog.New(slog.DiscardHandler))
	return c
}

func TestTrustedClock(t *testing.T) {
	type step struct {
		after, off, want time.Duration
		severity         kv.Severity // of the problem; "" for none
	}
	const warning, info = kv.SeverityWarning, kv.SeverityInfo
	for name, steps := range map[string][]step{
		"small steps are followed": {{time.Second, jumpMin / 2, jumpMin / 2, ""}, {time.Second, 0, 0, ""}},
		"a short jump is ignored": {
			{time.Second, 2 * time.Hour, 0, warning}, {5 * time.Second, 0, 0, info}, {jumpRemembered + time.Second, 0, 0, ""},
		},
		"a lasting jump is followed": {
			{time.Second, -time.Hour, 0, warning}, {jumpPatience - time.Second, -time.Hour, 0, warning}, {time.Second, -time.Hour, -time.Hour, ""},
		},
		"each jump has to last": {
			{0, time.Hour, 0, warning}, {jumpPatience - time.Second, 2 * time.Hour, 0, warning}, {time.Minute, 2 * time.Hour, 0, warning},
		},
		"the same jump twice": {{0, time.Hour, 0, warning}, {time.Second, 0, 0, info}, {jumpPatience, time.Hour, 0, warning}},
	} {
		c := newTestClocks()
		for i, s := range steps {
			c.right, c.off = c.right.Add(s.after), s.off
			got, severity := c.Now().Sub(c.right), kv.Severity("")
			if p := c.problem(); p != nil {
				severity = p.Severity
			}
			if got != s.want || severity != s.severity {
				t.Errorf("%s, step %d: off by %s with problem %q, want %s and %q", name, i, got, severity, s.want, s.severity)
			}
		}
	}
}

// A machine that was suspended, or started with a wrong clock, jumps to the time of the others.
func TestConfirmedJumpIsFollowedAtOnce(t *testing.T) {
	c := newTestClocks()
	c.confirmWith(func(t time.Time) bool { return t.Equal(c.right.Add(time.Hour)) })
	for _, s := range []struct{ off, want time.Duration }{{2 * time.Hour, 0}, {time.Hour, time.Hour}} {
		c.off = s.off
		if got := c.Now().Sub(c.right); got != s.want {
			t.Errorf("after a jump by %s the clock is off by %s, want %s", s.off, got, s.want)
		}
	}
}
