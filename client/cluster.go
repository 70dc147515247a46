package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// Nodes lists the nodes.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	var body api.Nodes
	err := c.getJSON(ctx, "/v1/nodes", &body)
	return body.Nodes, err
}

// Node returns one node, by id or name.
func (c *Client) Node(ctx context.Context, node string) (Node, error) {
	var n Node
	err := c.getJSON(ctx, nodePath(node), &n)
	return n, err
}

// Cluster sums the cluster up.
func (c *Client) Cluster(ctx context.Context) (Cluster, error) {
	var body Cluster
	err := c.getJSON(ctx, "/v1/cluster", &body)
	return body, err
}

// Version returns the release of the node that answers.
func (c *Client) Version(ctx context.Context) (string, error) {
	var body api.Version
	err := c.getJSON(ctx, "/v1/version", &body)
	return body.Release, err
}

func (c *Client) getJSON(ctx context.Context, target string, into any) error {
	req := request{method: http.MethodGet, target: target, read: true, accept: "application/json"}
	resp, err := c.do(ctx, &req)
	if err != nil {
		return err
	}
	if err := decodeBody(&resp, into); err != nil {
		return c.undecodable(&req, &resp, err)
	}
	return nil
}

// Shards lists the shards in the order of their ranges.
func (c *Client) Shards(ctx context.Context) ([]Shard, error) {
	var body api.Shards
	err := c.getJSON(ctx, "/v1/shards", &body)
	return body.Shards, err
}

// ShardOf returns the shard that holds a key.
func (c *Client) ShardOf(ctx context.Context, key string) (Shard, error) {
	var q queryString
	q.add("key", key)
	var body api.Shards
	if err := c.getJSON(ctx, "/v1/shards?"+q.String(), &body); err != nil {
		return Shard{}, err
	}
	if len(body.Shards) != 1 {
		return Shard{}, &Error{Code: kv.CodeInternal, Detail: fmt.Sprintf("%d shards hold the key", len(body.Shards))}
	}
	return body.Shards[0], nil
}

// Ready asks one node whether it is ready to serve, nil = it is. The endpoint
// need not be among the client's own.
func (c *Client) Ready(ctx context.Context, endpoint string) error {
	_, err := c.Readiness(ctx, endpoint)
	return err
}

// Readiness returns the readiness checks of one node. If the node is not ready, it returns the
// checks together with an error.
func (c *Client) Readiness(ctx context.Context, endpoint string) ([]Check, error) {
	return c.probe(ctx, endpoint, "/readyz?verbose")
}

// Live asks one node whether it is alive, nil = it is.
func (c *Client) Live(ctx context.Context, endpoint string) error {
	_, err := c.probe(ctx, endpoint, "/livez")
	return err
}

// probe makes one attempt at one endpoint.
func (c *Client) probe(ctx context.Context, endpoint, target string) ([]Check, error) {
	scheme, host, err := parseEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	ep := newEndpoint(scheme, host)
	req := request{method: http.MethodGet, target: target, read: true, accept: "application/json", pinned: ep}
	resp, err := c.do(ctx, &req)
	return checksOf(&resp, err), err
}

// checksOf finds the checks in an answer, if it has any.
func checksOf(resp *response, err error) []Check {
	body := resp.body
	var e *Error
	if errors.As(err, &e) {
		body = e.body
	}
	var report struct {
		Checks []Check `json:"checks"`
	}
	if json.Unmarshal(body, &report) != nil {
		return nil
	}
	return report.Checks
}
