package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv/api"
)

// Profile returns a profile of a node, named by id or name, for go tool pprof. name is one that
// /debug/pprof/ lists, such as "heap". For those that record, such as "profile", seconds must be from 1 to
// 60, and otherwise 0. It needs a token with the role admin.
func (c *Client) Profile(ctx context.Context, node, name string, seconds int) ([]byte, error) {
	query := url.Values{"node": {node}, "seconds": {strconv.Itoa(seconds)}}
	resp, err := c.do(ctx, &request{
		method: http.MethodGet, target: "/debug/pprof/" + url.PathEscape(name) + "?" + query.Encode(),
		read: true, slow: true, wait: time.Duration(seconds) * time.Second,
	})
	return resp.body, err
}

// Metrics returns the metrics of a node, named by id or name, in Prometheus' text format.
func (c *Client) Metrics(ctx context.Context, node string) ([]byte, error) {
	resp, err := c.do(ctx, &request{method: http.MethodGet, target: "/v1/nodes/" + url.PathEscape(node) + "/metrics", read: true})
	return resp.body, err
}

// History is the cluster's load in the last hour.
type History = api.History

// History returns the rates, latencies and disk use of the last hour.
func (c *Client) History(ctx context.Context) (History, error) {
	var h History
	err := c.getJSON(ctx, "/v1/history", &h)
	return h, err
}
