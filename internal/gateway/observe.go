package gateway

import (
	"context"

	"github.com/quorate-db/quorate/internal/history"
	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/kv"
)

// Load asks all nodes for what they have measured. Its methods block for a few seconds at most, and
// return the nodes that did not answer.
type Load interface {
	// Hot returns the busiest keys and prefixes.
	Hot(ctx context.Context, q load.Query) (load.Report, []kv.MissingNode)
	// History returns the points at or after a time, oldest first.
	History(ctx context.Context, sinceMs int64) ([]history.Point, []kv.MissingNode)
}

func errNoLoad() error { return refuse(kv.CodeNotFound, "this node does not measure load") }

// Hot returns the busiest among the keys in a range that the caller may read. It sets q.Spans.
func (r *Request) Hot(ctx context.Context, q load.Query, within kv.Span) (load.Report, []kv.MissingNode, error) {
	if r.g.opts.Load == nil {
		return load.Report{}, nil, errNoLoad()
	}
	q.Spans = []kv.Span{within}
	if !r.g.Open() {
		q.Spans = r.who.Policy.Readable(within)
	}
	report, missing := r.g.opts.Load.Hot(ctx, q)
	return report, missing, nil
}

// History returns the cluster's recent history, which names no keys.
func (r *Request) History(sinceMs int64) ([]history.Point, []kv.MissingNode, error) {
	if r.g.opts.Load == nil {
		return nil, nil, errNoLoad()
	}
	points, missing := r.g.opts.Load.History(r.ctx, sinceMs)
	return points, missing, nil
}
