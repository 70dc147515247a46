// Package slowlog keeps the latest slow requests of a node, and lists those of the whole cluster.
package slowlog

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// recordsMax bounds the requests that a node keeps.
	recordsMax = 256
	// A node logs linesBurst requests at once, and then one in each linesEvery.
	linesBurst = 10
	linesEvery = time.Second
)

// Log holds the latest slow requests of one node. It is safe for concurrent use.
type Log struct {
	threshold func() time.Duration
	logger    *slog.Logger
	all       *survey.Question[timing.Query, []timing.Record]
	names     func() []kv.NodeInfo

	mu       sync.Mutex
	records  []timing.Record // a ring
	oldest   int
	lines    *rate.Limiter
	unlogged int // requests since the latest line
}

// New returns the log of a node, and registers it with the node's survey. threshold returns the duration
// from which a request is slow, 0 if none is. It is called for every request, so it must be cheap.
func New(s *survey.Survey, threshold func() time.Duration, logger *slog.Logger) *Log {
	l := &Log{threshold: threshold, logger: logger, names: s.Nodes, lines: rate.NewLimiter(rate.Every(linesEvery), linesBurst)}
	l.all = survey.Register(s, peer.MethodSlow, l.own)
	return l
}

// Threshold returns the duration from which a request is slow, 0 if none is.
func (l *Log) Threshold() time.Duration { return l.threshold() }

// Add keeps and logs a slow request. The log has no keys, because its readers need no token.
func (l *Log) Add(r timing.Record) {
	r.Key = bytes.Clone(r.Key)
	logged, unlogged := l.keep(&r)
	if !logged {
		return
	}
	longest := r.Phases.Longest()
	attrs := []any{"request_id", r.ID, "op", string(r.Op), "took", r.Duration.Round(time.Microsecond),
		"phase", longest.String(), "phase_took", r.Phases[longest].Round(time.Microsecond), "cause", longest.Description()}
	optional := func(has bool, name string, value any) {
		if has {
			attrs = append(attrs, name, value)
		}
	}
	optional(r.Attempt, "forwarded", true)
	optional(r.Shard != 0, "shard", r.Shard)
	optional(r.Token != "", "token", r.Token)
	optional(r.Code != "", "code", string(r.Code))
	optional(r.TraceID != "", "trace_id", r.TraceID)
	optional(unlogged > 0, "unlogged", unlogged)
	l.logger.Info("slow request", attrs...)
}

// AddAttempt is Add for a forwarded attempt that has failed at this node, if it was slow.
func (l *Log) AddAttempt(r timing.Record) {
	if threshold := l.threshold(); threshold > 0 && r.Duration >= threshold {
		r.Attempt = true
		l.Add(r)
	}
}

// keep stores a request. It reports whether to log it, and how many before it were not logged.
func (l *Log) keep(r *timing.Record) (logged bool, unlogged int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.records) < recordsMax {
		l.records = append(l.records, *r)
	} else {
		l.records[l.oldest] = *r
		l.oldest = (l.oldest + 1) % recordsMax
	}
	if !l.lines.Allow() {
		l.unlogged++
		return false, 0
	}
	unlogged, l.unlogged = l.unlogged, 0
	return true, unlogged
}

// own returns the requests of this node that match a query, the latest to end first, and all of its attempts.
func (l *Log) own(_ context.Context, q timing.Query) (found []timing.Record, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	requests := 0
	for i := len(l.records) - 1; i >= 0; i-- {
		switch r := &l.records[(l.oldest+i)%len(l.records)]; {
		case r.Attempt:
			found = append(found, *r)
		case q.Matches(r) && (q.Limit <= 0 || requests < q.Limit):
			found, requests = append(found, *r), requests+1
		}
	}
	return found, nil
}

// List returns the slow requests of all nodes that match a query, the latest to end first. show decides
// whether the caller may see a request, and may remove parts of it; nil shows everything.
func (l *Log) List(ctx context.Context, q timing.Query, show func(*timing.Record) bool) timing.List {
	list := timing.List{Threshold: l.threshold(), Names: map[kv.NodeID]string{}}
	for _, n := range l.names() {
		list.Names[n.ID] = n.Name
	}
	ask := q
	if show != nil {
		ask.Limit = 0 // the newest may all be hidden
	}
	attempts := map[string][]timing.Record{} // by the id of their request
	list.Missing = l.all.AskAll(ctx, 0, ask, func(node kv.NodeInfo, records []timing.Record) {
		for _, r := range records {
			if r.Node = node.ID; r.Attempt {
				attempts[r.ID] = append(attempts[r.ID], r)
			} else if (q.Node == 0 || q.Node == r.Node) && (show == nil || show(&r)) {
				list.Requests = append(list.Requests, r)
			}
		}
		slices.SortFunc(list.Requests, func(a, b timing.Record) int {
			return cmp.Or(b.Ended().Compare(a.Ended()), cmp.Compare(a.ID, b.ID))
		})
		if q.Limit > 0 {
			list.Requests = list.Requests[:min(len(list.Requests), q.Limit)]
		}
	})
	if q.Node != 0 {
		list.Missing = slices.DeleteFunc(list.Missing, func(m kv.MissingNode) bool { return m.Node != q.Node })
	}
	for i := range list.Requests {
		for _, attempt := range attempts[list.Requests[i].ID] {
			list.Requests[i].Explain(&attempt)
		}
	}
	return list
}
