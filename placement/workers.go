package placement

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// handlersMax bounds the requests of peers that are being worked on.
const handlersMax = 16

// workers runs handlers that would block the mesh's goroutine. It owns their goroutines: Close
// stops them and waits.
type workers struct {
	*task.Group
	slots chan struct{}
}

func newWorkers() *workers { return &workers{task.NewGroup(), make(chan struct{}, handlersMax)} }

// serve runs f on its own goroutine and replies with its answer. It refuses if there are too
// many requests or the node is closing.
func (w *workers) serve(timeout time.Duration, reply func([]byte, error), f func(context.Context) ([]byte, error)) {
	select {
	case w.slots <- struct{}{}:
	default:
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "too many control requests at once"))
		return
	}
	started := w.Go(func(ctx context.Context) {
		defer func() { <-w.slots }()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		reply(f(ctx))
	})
	if !started {
		<-w.slots
		reply(nil, kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "the node is shutting down"))
	}
}

// onceLog logs a message once per reason, so that something retried every
// second does not fill the log. It is for one goroutine.
type onceLog struct {
	log  *slog.Logger
	last map[string]string // by subject
}

func newOnceLog(log *slog.Logger) *onceLog { return &onceLog{log: log, last: map[string]string{}} }

// report logs a reason for subject, unless it is the same as the last one.
func (o *onceLog) report(subject, reason string) {
	if o.last[subject] == reason {
		return
	}
	o.last[subject] = reason
	o.log.Info(subject, "reason", reason)
}

// forget makes the next reason news again.
func (o *onceLog) forget(subject string) { delete(o.last, subject) }
