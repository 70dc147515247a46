package client

import (
	"context"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

const headerRequestID = "Quorate-Request-Id"

// The documents about the time that requests take.
type (
	Phase        = api.Phase
	SlowRequest  = api.SlowRequest
	SlowRequests = api.SlowRequests
)

// Explanation describes where the time of one attempt went.
type Explanation struct {
	RequestID string
	Endpoint  string        // "host:port"
	Status    int           // of HTTP; 0 if no response came
	Shard     kv.ShardID    // 0 if there were several, or none
	Took      time.Duration // as the client measured it
	// Phases has the time within the cluster. It is empty if no response came, if the request was no
	// operation on keys, and for nodes of releases before 0.4.0.
	Phases []Phase
}

type explainKey struct{}

// WithExplain returns a context under which calls ask the node where their time went. report is called
// after each attempt, on the goroutine that made it. Such calls share no request with others. Watches and
// streamed scans are not explained.
func WithExplain(ctx context.Context, report func(Explanation)) context.Context {
	return context.WithValue(ctx, explainKey{}, report)
}

// explainer returns the function that WithExplain was given, nil if there is none.
func explainer(ctx context.Context) func(Explanation) {
	report, _ := ctx.Value(explainKey{}).(func(Explanation))
	return report
}

// explained is roundTrip, and reports the attempt if the context asks for that.
func (c *Client) explained(ctx context.Context, ep *endpoint, req *request, at schedule) (response, error) {
	report := explainer(ctx)
	at.explain = report != nil && req.pinned == nil && !req.control
	resp, err := c.roundTrip(ctx, ep, req, at)
	if at.explain {
		report(explanationOf(ep, &resp, time.Since(at.start)))
	}
	return resp, err
}

// explanationOf describes an attempt. resp is empty if no response came.
func explanationOf(ep *endpoint, resp *response, took time.Duration) Explanation {
	e := Explanation{RequestID: resp.requestID, Endpoint: ep.host, Status: resp.status, Shard: resp.shard, Took: took}
	for metric := range strings.SplitSeq(resp.timing, ",") { // a node's descriptions have no commas
		name, params, _ := strings.Cut(strings.TrimSpace(metric), ";dur=")
		dur, desc, described := strings.Cut(params, ";desc=")
		if ms, err := strconv.ParseFloat(dur, 64); err == nil && described {
			e.Phases = append(e.Phases, Phase{Name: name, DurationMs: ms, Description: strings.Trim(desc, `"`)})
		}
	}
	return e
}

// SlowQuery selects slow requests. Its zero value selects the latest ones.
type SlowQuery struct {
	Limit int       // at most so many; 0 = kv.SlowDefault
	Since time.Time // only those that ended then or later
	Node  string    // only those that this node received, named by id or name
	ID    string    // only the request with this id, or those of the trace with this id
}

// Slow returns the latest slow requests of all nodes, as far as the token may see them. Nodes that do not
// answer are listed in Missing.
func (c *Client) Slow(ctx context.Context, q SlowQuery) (SlowRequests, error) {
	v := url.Values{}
	if q.Limit != 0 {
		v.Set("limit", strconv.Itoa(q.Limit))
	}
	if !q.Since.IsZero() {
		v.Set("since", q.Since.UTC().Format(time.RFC3339Nano))
	}
	if q.Node != "" {
		v.Set("node", q.Node)
	}
	if q.ID != "" {
		v.Set("id", q.ID)
	}
	var list SlowRequests
	err := c.getJSON(ctx, strings.TrimSuffix("/v1/slow?"+v.Encode(), "?"), &list)
	return list, err
}
