package sim

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// lateBy is how long a goroutine is delayed, and lateLine the line that it logs at that moment: a
// leader's term is about to begin.
const (
	lateBy   = 8 * time.Second
	lateLine = "first entry of this leader's term"
)

// lateness delays every other goroutine that begins a leader's term, separately for each replica,
// while it is on.
type lateness struct {
	on     atomic.Bool
	healed chan struct{} // closed to end the delays at once
	mu     sync.Mutex
	seen   map[string]int // by the attributes of the replica's logger

	line atomic.Pointer[slowLine] // delays one more line, if it is not nil
}

// slowLine is a line that one replica takes long to log.
type slowLine struct {
	message, node string
	shard         kv.ShardID
	by            time.Duration
}

func (l *lateness) holds(replica string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen == nil {
		l.seen = map[string]int{}
	}
	l.seen[replica]++
	return l.seen[replica]%2 == 1
}

// lateHandler is a log handler through which lateness reaches the goroutines of a node.
type lateHandler struct {
	slog.Handler
	late  *lateness
	attrs string
}

func (h lateHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.late.on.Load() || h.late.line.Load() != nil || h.Handler.Enabled(ctx, level)
}

func (h lateHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.late.on.Load() && strings.Contains(r.Message, lateLine) && h.late.holds(h.attrs) {
		select {
		case <-time.After(lateBy):
		case <-h.late.healed:
		}
	}
	if l := h.late.line.Load(); l != nil && strings.Contains(r.Message, l.message) &&
		strings.Contains(h.attrs, "process="+l.node+" ") && strings.Contains(h.attrs, "shard="+l.shard.String()+" ") {
		time.Sleep(l.by)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h lateHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	for _, a := range attrs {
		h.attrs += a.String() + " "
	}
	return h
}

func (h lateHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}

// lateTerms delays goroutines of earlier terms while leaderships move.
func (n *nemesis) lateTerms() {
	n.c.fault("late-terms", "every other one by %s", lateBy)
	n.c.late.on.Store(true)
	for range 4 {
		n.transfer()
		n.pause(n.about(500 * time.Millisecond))
	}
	n.c.late.on.Store(false)
}
