package client

import (
	"context"
	"net/http"

	"github.com/quorate-db/quorate/kv/api"
)

// DataCheck is the running or latest check of the stored data of each node.
type DataCheck = api.DataCheck

// NodeCheck is the check of one node's files, and of the replicas of the shards that it leads.
type NodeCheck = api.NodeCheck

// BeginCheck makes every node check its stored data now, unless it is doing so on request already.
// It does not wait: call LastCheck until no node is running.
func (c *Client) BeginCheck(ctx context.Context) (DataCheck, error) {
	var body DataCheck
	err := c.control(ctx, http.MethodPost, "/v1/check", true, &body)
	return body, err
}

// LastCheck returns the running or latest check of each node, also one that it began by itself.
func (c *Client) LastCheck(ctx context.Context) (DataCheck, error) {
	var body DataCheck
	err := c.getJSON(ctx, "/v1/check", &body)
	return body, err
}
