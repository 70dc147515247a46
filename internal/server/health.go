package server

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
)

// clusterViews is the control plane's views as httpd wants them.
type clusterViews struct{ control *placement.Control }

func (c clusterViews) RoundTrip(node kv.NodeID) time.Duration { return c.control.RoundTrip(node) }

func (c clusterViews) Nodes(ctx context.Context) ([]kv.NodeInfo, error) {
	return c.control.Nodes(ctx), nil
}

func (c clusterViews) Shards(ctx context.Context) ([]kv.ShardInfo, error) {
	return c.control.Shards(ctx), nil
}

func (c clusterViews) Cluster(ctx context.Context) (kv.ClusterInfo, error) {
	return c.control.Cluster(ctx), nil
}

// health answers the probes of a node.
type health struct {
	node   *Node
	tokens httpd.Access // nil if clients need none
}

// Live returns nil unless a replica has failed for good.
func (h health) Live() error {
	for _, r := range h.node.host.Replicas() {
		if failure := r.Failure(); failure != "" {
			return fmt.Errorf("replica %s has stopped: %s", r.ID(), failure)
		}
	}
	return nil
}

// Ready adds to the node's checks that it can verify tokens, if clients need them.
func (h health) Ready(ctx context.Context) []kv.Check {
	return append(h.node.Ready(ctx), h.tokenChecks()...)
}

func (h health) tokenChecks() []kv.Check {
	if h.tokens == nil {
		return nil
	}
	if _, err := h.tokens.Table(); err != nil {
		return []kv.Check{{Name: "tokens", Detail: kv.AsError(err).Detail}}
	}
	return []kv.Check{{Name: "tokens", OK: true}}
}
