package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Pages get shorter as more of them are created concurrently, until there is no space.
func TestPagesShareWhatIsFree(t *testing.T) {
	g := New(Options{Limits: Limits{AnswerBytesInFlight: 16 << 20, AnswerBytesPerClient: 16 << 20}})
	var r Request
	g.Begin(t.Context(), &r, Info{})
	if n := r.takePage(nil, kv.ScanBytesMax); n != 2<<20 {
		t.Fatalf("the first has %d bytes", n)
	}
	last := int64(2 << 20)
	for page := range 100 {
		n := r.takePage(nil, kv.ScanBytesMax)
		if n > last || n < pageBytesLeast {
			t.Fatalf("page %d has %d bytes after one of %d", page, n, last)
		}
		last = n
	}
	if last != pageBytesLeast || r.answers > 16<<20 {
		t.Errorf("the last has %d bytes, of %d in all", last, r.answers)
	}
	if n := r.takePage(nil, 1000); n != 1000 {
		t.Errorf("a small one: %d", n)
	}
	if err := r.settlePage(0, 100); err != nil || r.answers != 100 || g.answers.Used() != 100 {
		t.Errorf("%v: %d bytes are held of a page of 100", err, r.answers)
	}
	if err := r.settlePage(100, 17<<20); kv.CodeOf(err) != kv.CodeOverloaded {
		t.Errorf("a page larger than all that there is: %v", err)
	}
	r.End("", "")
	if n := g.answers.Used(); n != 0 {
		t.Errorf("%d bytes are still held", n)
	}
}

// The time that a large body waits for room does not count towards the default timeout, but towards one
// that the client has chosen.
func TestBodyOutwaitsTheDefaultTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			timeout, busy time.Duration
			held          bool
		}{{0, 2 * time.Minute, true}, {0, BodyWaitMax + time.Second, false}, {time.Minute, 2 * time.Minute, false}} {
			g := New(Options{})
			g.bodies.Take(g.bodies.Size())
			freed := time.AfterFunc(c.busy, func() { g.bodies.Release(g.bodies.Size()) })
			var r Request
			g.Begin(t.Context(), &r, Info{Started: time.Now()})
			r.Start(c.timeout)
			err := r.HoldBody(Body{Size: BodyBytesFirst, Whole: 1 << 20, Declared: true})
			if left := time.Until(r.Deadline()); c.held != (err == nil) || c.held && (left != transferTimeout || r.Context().Err() != nil) {
				t.Errorf("%+v: %s are left, %v", c, left, err)
			}
			freed.Stop()
		}
	})
}
