// Package profile takes the profiles of the Go runtime, in the forms that go tool pprof and go tool trace read.
// Profiles hold call stacks and sizes, but nothing of the memory's content.
//
// It stands in for net/http/pprof, which serves only its own process, and registers routes globally.
package profile

import (
	"bytes"
	"context"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// SecondsMax bounds the time for which a profile records.
	SecondsMax = 60
	// bytesMax bounds a profile, so that it fits into a message between nodes.
	bytesMax = 16 << 20
	// Contention is sampled in one of mutexEvery cases, and once in each blockEvery of blocking.
	mutexEvery = 10
	blockEvery = 100 * time.Microsecond
)

// Kind describes one profile.
type Kind struct {
	Name, Description string
	Seconds           int // for which it records unless a query says otherwise; 0 = it is taken at once
}

// Kinds lists the profiles.
var Kinds = []Kind{
	{"profile", "where CPU time goes", 30},
	{"heap", "memory in use; with gc=1, after a garbage collection", 0},
	{"allocs", "all memory allocated since the start", 0},
	{"goroutine", "the stacks of all goroutines", 0},
	{"threadcreate", "the stacks that created threads", 0},
	{"mutex", "the holders of contended locks, in this recording and earlier ones", 30},
	{"block", "where goroutines wait, in this recording and earlier ones", 30},
	{"trace", "an execution trace, for go tool trace", 1},
}

// Query asks for one profile. Nodes send it to each other as JSON.
type Query struct {
	Name    string `json:"name"`
	Seconds int    `json:"seconds,omitempty"`
	Debug   int    `json:"debug,omitempty"` // 1 and 2 are text, as in runtime/pprof
	GC      bool   `json:"gc,omitempty"`    // collect garbage first
}

// Complete checks a query, and fills in its default time.
func (q *Query) Complete() error {
	i := slices.IndexFunc(Kinds, func(k Kind) bool { return k.Name == q.Name })
	invalid := func(format string, args ...any) error {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, format, args...)
	}
	switch {
	case i < 0:
		return kv.Errorf(kv.CodeNotFound, kv.OutcomeNone, "no such profile; /debug/pprof/ lists them")
	case q.Seconds < 0 || q.Seconds > SecondsMax:
		return invalid("seconds: want 1 to %d", SecondsMax)
	case q.Seconds > 0 && Kinds[i].Seconds == 0:
		return invalid("seconds: the profile %s is taken at once; compare two with go tool pprof -diff_base", q.Name)
	case q.Debug < 0 || q.Debug > 2:
		return invalid("debug: want 0, 1 or 2")
	case q.Debug > 0 && (q.Name == "profile" || q.Name == "trace"):
		return invalid("debug: the profile %s has no text form", q.Name)
	case q.Seconds == 0:
		q.Seconds = Kinds[i].Seconds
	}
	return nil
}

// recording holds the names of the profiles that are being recorded. The runtime has one switch for each.
var recording sync.Map

// Take returns a profile of this process. It blocks for the query's seconds.
func Take(ctx context.Context, q Query) ([]byte, error) {
	if err := q.Complete(); err != nil {
		return nil, err
	}
	if q.GC {
		runtime.GC()
	}
	var out limitedBuffer
	if q.Seconds > 0 {
		if err := record(ctx, q, &out); err != nil {
			return nil, err
		}
	}
	if p := pprof.Lookup(q.Name); p != nil {
		if err := p.WriteTo(&out, q.Debug); err != nil && !out.exceeded {
			return nil, err
		}
	}
	if out.exceeded {
		return nil, errTooLarge
	}
	return out.kept.Bytes(), nil
}

// record switches a profile on for the query's seconds.
func record(ctx context.Context, q Query, out *limitedBuffer) (err error) {
	if _, busy := recording.LoadOrStore(q.Name, true); busy {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "the node is already recording the profile %s; try again later", q.Name)
	}
	defer recording.Delete(q.Name)
	var stop func()
	switch q.Name {
	case "profile":
		err, stop = pprof.StartCPUProfile(out), pprof.StopCPUProfile
	case "trace":
		err, stop = trace.Start(out), trace.Stop
	case "mutex":
		before := runtime.SetMutexProfileFraction(mutexEvery)
		stop = func() { runtime.SetMutexProfileFraction(before) }
	case "block":
		runtime.SetBlockProfileRate(int(blockEvery))
		stop = func() { runtime.SetBlockProfileRate(0) }
	}
	if err != nil {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "record the profile %s: %w", q.Name, err)
	}
	defer stop()
	select {
	case <-time.After(time.Duration(q.Seconds) * time.Second):
		return nil
	case <-ctx.Done():
		return kv.Errorf(kv.CodeTimeout, kv.OutcomeNone, "the recording was cut short: %w", ctx.Err())
	}
}

var errTooLarge = kv.Errorf(kv.CodeTooLarge, kv.OutcomeNone,
	"the profile exceeds %d MiB: ask for fewer seconds, or leave out debug", bytesMax>>20)

// limitedBuffer keeps up to bytesMax.
type limitedBuffer struct {
	kept     bytes.Buffer
	exceeded bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.exceeded = b.exceeded || b.kept.Len()+len(p) > bytesMax; b.exceeded {
		return 0, errTooLarge
	}
	return b.kept.Write(p)
}
