//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestLostJoiner lets a second node join a single node and then destroys it: the first node
// continues, can remove the second, and has all its data after a restart.
func TestLostJoiner(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 2, ReplicationFactor: 3, Spare: 1})
	solo := c.Client(t, client.Config{Endpoints: []string{c.Endpoint(1)}})
	write := func(key string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		if _, err := solo.Put(ctx, key, []byte("value of "+key), client.PutOptions{}); err != nil {
			t.Fatalf("write %s: %v", key, err)
		}
	}
	write("before")
	joiner := c.AddNode(t)
	harness.Eventually(t, "the second node holds a copy of everything", func(ctx context.Context) error {
		n, err := solo.Node(ctx, localcluster.Name(joiner))
		if err == nil && (n.Replicas < 2 || n.MetaRole == "") {
			err = fmt.Errorf("%+v", n)
		}
		return err
	})
	write("with-two")
	if err := c.Kill(joiner); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(c.DataDir, localcluster.Name(joiner))); err != nil {
		t.Fatal(err)
	}
	write("after-the-loss")
	got := harness.Run(t, "nodes", "remove", localcluster.Name(joiner), "--endpoint="+c.Endpoint(1))
	if got.Code != 0 {
		t.Fatalf("nodes remove: exit code %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := c.Stop(ctx, 1); err != nil {
		t.Error(err)
	}
	if err := c.Cluster.Start(1); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"before", "with-two", "after-the-loss"} {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		if got, err := solo.Get(ctx, key, client.ReadOptions{}); err != nil || string(got.Value) != "value of "+key {
			t.Errorf("read %s: %q, %v", key, got.Value, err)
		}
	}
	write("after-a-restart")
}

// TestRecoverFromACopy destroys the only voting node: its follower, which has a copy of the
// data but no vote, becomes a new cluster.
func TestRecoverFromACopy(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 2, ReplicationFactor: 3, Spare: 1})
	joiner := c.AddNode(t)
	follower := c.Client(t, client.Config{Endpoints: []string{c.Endpoint(joiner)}})
	keys := []string{"a", "z"}
	for _, key := range keys {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		if _, err := c.Admin().Put(ctx, key, []byte("value of "+key), client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, "the copy has "+key, func(ctx context.Context) error {
			n, err := c.Admin().Node(ctx, localcluster.Name(joiner))
			if err == nil && n.Replicas < 2 {
				return fmt.Errorf("%d replicas", n.Replicas)
			}
			item, err := follower.Get(ctx, key, client.ReadOptions{Consistency: kv.Stale})
			if err == nil && item.Served.Node != n.ID {
				err = fmt.Errorf("served by %s", item.Served.Node)
			}
			return err
		})
	}
	for _, i := range []int{1, joiner} {
		if err := c.Kill(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(c.DataDir, localcluster.Name(1))); err != nil {
		t.Fatal(err)
	}
	got := harness.Run(t, "recover", "--yes", "--data-dir", filepath.Join(c.DataDir, localcluster.Name(joiner)))
	if got.Code != 0 {
		t.Fatalf("recover: %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	if err := c.Cluster.Start(joiner); err != nil {
		t.Fatal(err)
	}
	for _, key := range keys {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		if item, err := follower.Get(ctx, key, client.ReadOptions{}); err != nil || string(item.Value) != "value of "+key {
			t.Errorf("%s: %q %v\n%s", key, item.Value, err, got.Stdout)
		}
	}
}
