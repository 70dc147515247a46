//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/harness"
)

// TestFirstNodeWiped replaces the disk of the node from which a cluster grew, while the other nodes are
// down. It founds a second cluster, and has to stop serving when they return.
func TestFirstNodeWiped(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := harness.Start(t, harness.Shape{Nodes: 1, Spare: 2, Shards: 1, ReplicationFactor: 3})
	c.AddNode(t)
	c.AddNode(t)
	at := func(i ...int) *client.Client {
		cfg := client.Config{EndpointsOnly: true}
		for _, node := range i {
			cfg.Endpoints = append(cfg.Endpoints, c.Endpoint(node))
		}
		return c.Client(t, cfg)
	}
	member := at(2)
	harness.Eventually(t, "three copies", func(ctx context.Context) error { return member.OKToStop(ctx, localcluster.Name(1)) })
	_, err := member.Put(t.Context(), "k", []byte("v"), client.PutOptions{})
	must(err)
	dir := filepath.Join(c.DataDir, localcluster.Name(1))
	must(errors.Join(c.Kill(1), c.Kill(2), c.Kill(3), os.RemoveAll(dir), c.Cluster.Start(1)))
	harness.Eventually(t, "a second cluster", func(ctx context.Context) error { return member.Ready(ctx, c.Endpoint(1)) })

	must(errors.Join(c.Cluster.Start(2), c.Cluster.Start(3)))
	harness.Eventually(t, "reported by the members", func(ctx context.Context) error {
		problems, err := member.Problems(ctx)
		if !slices.ContainsFunc(problems, func(p client.Problem) bool { return p.Code == "second-cluster" }) {
			return fmt.Errorf("%+v, %v", problems, err)
		}
		return nil
	})
	must(errors.Join(c.Kill(1), c.Cluster.Start(1)))
	harness.Eventually(t, "the way to join in its log, in both runs", func(context.Context) error {
		if lines := c.Grep(1, "start it with --join"); len(lines) < 2 {
			return fmt.Errorf("%q", lines)
		}
		return nil
	})
	if member.Live(t.Context(), c.Endpoint(1)) == nil {
		t.Error("the second cluster accepts clients")
	}

	must(errors.Join(c.Kill(1), os.RemoveAll(dir), c.Cluster.Start(1)))
	first := at(1)
	harness.Eventually(t, "the first node has taken its old place", func(ctx context.Context) error {
		_, err := first.Get(ctx, "k", client.ReadOptions{})
		return err
	})
}
