package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// control makes a call that changes the cluster. The control plane remembers no
// idempotency keys, so only what may be done twice is sent again when no answer came.
func (c *Client) control(ctx context.Context, method, target string, twice bool, into any) error {
	req := request{method: method, target: target, accept: "application/json", control: true, twice: twice}
	return c.controlDo(ctx, &req, into)
}

func (c *Client) controlDo(ctx context.Context, req *request, into any) error {
	resp, err := c.do(ctx, req)
	if err != nil || into == nil {
		return err
	}
	if err := decodeBody(&resp, into); err != nil {
		return c.undecodable(req, &resp, err)
	}
	return nil
}

func nodePath(node string) string { return "/v1/nodes/" + url.PathEscape(node) }

func shardPath(id kv.ShardID) string { return "/v1/shards/" + id.String() }

func operationPath(id uint64) string { return "/v1/operations/" + strconv.FormatUint(id, 10) }

// Drain moves leadership away from a node, which keeps its replicas. With on=false the node may
// lead again. Here and below, a node is named by its id or its name.
func (c *Client) Drain(ctx context.Context, node string, on bool) error {
	verb := "/drain"
	if !on {
		verb = "/undrain"
	}
	return c.control(ctx, http.MethodPost, nodePath(node)+verb, true, nil)
}

// OKToStop returns nil if every shard keeps a working majority without a node. Otherwise IsConflict is
// true of the error, which has the reason. It may take three seconds, and reserves nothing: stop one
// node at a time.
func (c *Client) OKToStop(ctx context.Context, node string) error {
	return c.controlDo(ctx, &request{method: http.MethodGet, target: nodePath(node) + "/ok-to-stop", read: true, accept: "application/json", slow: true}, nil)
}

// RemoveNode moves a node's replicas away and then forgets it for ever.
func (c *Client) RemoveNode(ctx context.Context, node string) (Operation, error) {
	var o Operation
	err := c.control(ctx, http.MethodDelete, nodePath(node), false, &o)
	return o, err
}

// SplitShard splits a shard so that at is the first key of the right half. If at is "",
// the shard's leader picks the middle.
func (c *Client) SplitShard(ctx context.Context, shard kv.ShardID, at string) (Operation, error) {
	target := shardPath(shard) + "/split"
	if at != "" {
		var q queryString
		q.add("at", at)
		target += "?" + q.String()
	}
	var o Operation
	err := c.control(ctx, http.MethodPost, target, false, &o)
	return o, err
}

// MergeShard merges a shard with its right neighbour.
func (c *Client) MergeShard(ctx context.Context, shard kv.ShardID) (Operation, error) {
	var o Operation
	err := c.control(ctx, http.MethodPost, shardPath(shard)+"/merge", false, &o)
	return o, err
}

// MoveReplica moves a shard's replica from one node to another.
func (c *Client) MoveReplica(ctx context.Context, shard kv.ShardID, from, to string) (Operation, error) {
	target := shardPath(shard) + "/move?from=" + url.QueryEscape(from) + "&to=" + url.QueryEscape(to)
	var o Operation
	err := c.control(ctx, http.MethodPost, target, false, &o)
	return o, err
}

// TransferLeader hands a shard's leadership to the replica on a node.
func (c *Client) TransferLeader(ctx context.Context, shard kv.ShardID, to string) error {
	return c.control(ctx, http.MethodPost, shardPath(shard)+"/transfer?to="+url.QueryEscape(to), true, nil)
}

// Remains returns what is left of a shard that has lost its majority. It fails if the shard may still
// go on by itself.
func (c *Client) Remains(ctx context.Context, shard kv.ShardID) (Remains, error) {
	var r Remains
	err := c.getJSON(ctx, shardPath(shard)+"/recover", &r)
	return r, err
}

// RecoverShard continues a shard that has lost its majority for good from what is left of it. Writes
// that only the lost replicas had are lost. If nothing is left, empty must be set, and the shard begins
// without keys.
func (c *Client) RecoverShard(ctx context.Context, shard kv.ShardID, empty bool) (Operation, error) {
	var o Operation
	err := c.control(ctx, http.MethodPost, shardPath(shard)+"/recover?accept_loss=true&empty="+strconv.FormatBool(empty), false, &o)
	return o, err
}

// Rebalance evens out replicas and load. With dryRun it only returns the steps.
func (c *Client) Rebalance(ctx context.Context, dryRun bool) (Rebalancing, error) {
	var r Rebalancing
	err := c.control(ctx, http.MethodPost, "/v1/rebalance?dry_run="+strconv.FormatBool(dryRun), dryRun, &r)
	return r, err
}

// NoteBackup records that a backup of all keys has just been completed. The setting backup_every
// refers to it.
func (c *Client) NoteBackup(ctx context.Context) error {
	return c.control(ctx, http.MethodPost, "/v1/backups", true, nil)
}

// FinalizeUpgrade raises the cluster to the level of the release that its nodes run, and returns that
// level. Afterwards no node can go back to an older release. It fails unless every node is alive
// and upgraded.
func (c *Client) FinalizeUpgrade(ctx context.Context) (kv.Level, error) {
	var body api.Finalized
	err := c.control(ctx, http.MethodPost, "/v1/upgrade/finalize", true, &body)
	return body.Level, err
}

// Problems returns what is wrong now, the most severe first.
func (c *Client) Problems(ctx context.Context) ([]Problem, error) {
	var body api.Problems
	err := c.getJSON(ctx, "/v1/problems", &body)
	return body.Problems, err
}

// Events returns up to limit events that follow a sequence number, the oldest first; limit 0
// leaves the number to the server. If there are none, it waits for up to wait and may then
// return an empty slice.
func (c *Client) Events(ctx context.Context, after uint64, limit int, wait time.Duration) ([]Event, error) {
	target := "/v1/events?after=" + strconv.FormatUint(after, 10)
	if limit > 0 {
		target += "&limit=" + strconv.Itoa(limit)
	}
	if wait > 0 {
		target += "&wait=" + wait.String()
	}
	var body api.Events
	err := c.getJSON(ctx, target, &body)
	return body.Events, err
}

// Operations returns the running operations and the last ones that ended, the newest first.
func (c *Client) Operations(ctx context.Context) ([]Operation, error) {
	var body api.Operations
	err := c.getJSON(ctx, "/v1/operations", &body)
	return body.Operations, err
}

// Operation returns one operation.
func (c *Client) Operation(ctx context.Context, id uint64) (Operation, error) {
	var o Operation
	err := c.getJSON(ctx, operationPath(id), &o)
	return o, err
}

// CancelOperation ends one before its end, where that can be.
func (c *Client) CancelOperation(ctx context.Context, id uint64) (Operation, error) {
	var o Operation
	err := c.control(ctx, http.MethodDelete, operationPath(id), false, &o)
	return o, err
}

// ClusterConfig returns the settings of the cluster.
func (c *Client) ClusterConfig(ctx context.Context) (ClusterConfig, error) {
	var cfg ClusterConfig
	err := c.getJSON(ctx, "/v1/config", &cfg)
	return cfg, err
}

// SetClusterConfig replaces the settings if their revision is still the one in cfg.
func (c *Client) SetClusterConfig(ctx context.Context, cfg ClusterConfig) (ClusterConfig, error) {
	set, err := c.putConfig(ctx, http.MethodPut, cfg, cfg.Revision)
	if CodeOf(err) != kv.CodeInvalid || cfg.SlowThreshold != 0 || cfg.GrowBytes != 0 {
		return set, err
	}
	// The settings may have come from a node of release 0.3.0, which refuses the members that it does not know.
	return c.putConfig(ctx, http.MethodPut, struct {
		ClusterConfig
		SlowThreshold *int `json:"slow_threshold,omitempty"`
		GrowBytes     *int `json:"grow_bytes,omitempty"`
	}{ClusterConfig: cfg}, cfg.Revision)
}

// ChangeClusterConfig changes some settings; revision 0 = whatever the others are.
func (c *Client) ChangeClusterConfig(ctx context.Context, change ConfigChange, revision uint64) (ClusterConfig, error) {
	return c.putConfig(ctx, http.MethodPatch, change, revision)
}

func (c *Client) putConfig(ctx context.Context, method string, body any, revision uint64) (ClusterConfig, error) {
	var cfg ClusterConfig
	b, err := json.Marshal(body)
	if err != nil {
		return cfg, fmt.Errorf("client: encode the settings: %w", err)
	}
	req := request{method: method, target: "/v1/config", body: b, contentType: "application/json", accept: "application/json", control: true}
	if revision > 0 {
		req.ifMatch = `"` + strconv.FormatUint(revision, 10) + `"`
	} else {
		req.twice = true
	}
	err = c.controlDo(ctx, &req, &cfg)
	return cfg, err
}
