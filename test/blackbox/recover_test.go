//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// Of the five founders, the first is recovered, the second returns with its old disk, and the
// others are lost.
const last, returning = 1, 2

// TestRecoverFromOneNode destroys three of five nodes and creates a new cluster from one of the
// remaining two. The new cluster has all the data of that node, reports lost keys, refuses
// nodes of the old cluster, grows again, and survives the loss of a node.
func TestRecoverFromOneNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Spare: 2})
	layout := c.WaitSettled(t)
	all := c.Client(t, client.Config{})
	for i := range layout.Shards {
		for k := range 20 {
			key := harness.KeyIn(&layout.Shards[i], fmt.Sprint("key", k))
			if _, err := all.Put(t.Context(), key, []byte("value of "+key), client.PutOptions{}); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.WaitCaughtUp(t)
	for i := returning + 1; i <= c.Size; i++ {
		if err := c.Kill(i); err != nil {
			t.Fatal(err)
		}
		c.Retire(i)
		if err := os.RemoveAll(dataDir(c, i)); err != nil {
			t.Fatal(err)
		}
	}
	said := recoverLast(t, c)
	if err := c.Cluster.Start(last); err != nil {
		t.Fatal(err)
	}
	one := c.Client(t, client.Config{Endpoints: []string{c.Endpoint(last)}})
	lost := 0
	for i := range layout.Shards {
		s := &layout.Shards[i]
		held := slices.Contains(layout.ReplicasOf(s), last)
		if !held {
			lost++
		}
		checkRecovered(t, one, s, held)
	}
	if want := fmt.Sprintf("all keys of %d of %d shards", lost, len(layout.Shards)); lost == 0 || !strings.Contains(said, want) {
		t.Errorf("%d shards had no replica on the node, and recover does not say %q", lost, want)
	}
	checkOldRefused(t, c)
	checkGrows(t, c, one, &layout)
}

// recoverLast stops the nodes that are left, recovers one, and returns what that prints.
func recoverLast(t *testing.T, c *harness.Cluster) string {
	t.Helper()
	running := harness.Run(t, "recover", "--yes", "--data-dir", dataDir(c, last))
	if running.Code == 0 || !strings.Contains(running.Stderr, "in use by another process") {
		t.Errorf("recover of a node that runs: %d\n%s%s", running.Code, running.Stdout, running.Stderr)
	}
	for _, i := range []int{last, returning} {
		if err := c.Kill(i); err != nil {
			t.Fatal(err)
		}
	}
	unsure := harness.Run(t, "recover", "--data-dir", dataDir(c, last))
	if unsure.Code == 0 || !strings.Contains(unsure.Stderr, "nothing was changed") {
		t.Errorf("recover without a yes: %d\n%s%s", unsure.Code, unsure.Stdout, unsure.Stderr)
	}
	copied := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(copied, os.DirFS(dataDir(c, last))); err != nil {
		t.Fatal(err)
	}
	got := harness.Run(t, "recover", "--yes", "--data-dir", dataDir(c, last))
	if got.Code != 0 {
		t.Fatalf("recover: %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	t.Logf("%s", got.Stdout)
	if again := recoverWithCrashes(t, copied); contents(again) != contents(got.Stdout) {
		t.Errorf("killed again and again, recover ends with something else:\n%s", again)
	}
	return got.Stdout
}

// checkOldRefused starts a node of the old cluster next to the new one: it must exit.
func checkOldRefused(t *testing.T, c *harness.Cluster) {
	t.Helper()
	if err := c.Cluster.Start(returning); err != nil {
		t.Fatal(err)
	}
	select {
	case <-c.Done(returning):
		if log := c.LogTail(returning, 5); !strings.Contains(log, "empty data directory") {
			t.Errorf("the old node does not say what to do: %s", log)
		}
	case <-time.After(harness.WaitMax):
		t.Error("a node of the old cluster goes on beside the new one")
	}
}

// checkGrows adds two nodes to the recovered one, which then dies: the others go on.
func checkGrows(t *testing.T, c *harness.Cluster, one *client.Client, layout *harness.Layout) {
	t.Helper()
	six, seven := c.AddNode(t), c.AddNode(t)
	harness.Eventually(t, "three copies of everything", func(ctx context.Context) error { return threeVoters(ctx, one) })
	if err := c.Kill(last); err != nil {
		t.Fatal(err)
	}
	rest := c.Client(t, client.Config{Endpoints: []string{c.Endpoint(six), c.Endpoint(seven)}})
	for i := range layout.Shards {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		if _, err := rest.Put(ctx, harness.KeyIn(&layout.Shards[i], "later"), []byte("x"), client.PutOptions{}); err != nil {
			t.Errorf("write after the recovered node died: %v", err)
		}
	}
}

func dataDir(c *harness.Cluster, i int) string { return filepath.Join(c.DataDir, localcluster.Name(i)) }

// checkRecovered checks that a shard has all of its keys, or none, and takes writes.
func checkRecovered(t *testing.T, one *client.Client, s *client.Shard, held bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for k := range 20 {
		key := harness.KeyIn(s, fmt.Sprint("key", k))
		item, err := one.Get(ctx, key, client.ReadOptions{})
		if held && (err != nil || string(item.Value) != "value of "+key) || !held && !client.IsNotFound(err) {
			t.Errorf("%s, held %t: %q %v", key, held, item.Value, err)
		}
	}
	if _, err := one.Put(ctx, harness.KeyIn(s, "after"), []byte("x"), client.PutOptions{}); err != nil {
		t.Errorf("write to shard %s: %v", s.ID, err)
	}
}

// threeVoters returns an error unless there are three nodes that vote in every shard.
func threeVoters(ctx context.Context, c *client.Client) error {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	if len(nodes) != 3 {
		return fmt.Errorf("%d nodes: %+v", len(nodes), nodes)
	}
	for _, n := range nodes {
		if n.MetaRole != kv.RoleLeader && n.MetaRole != kv.RoleFollower {
			return fmt.Errorf("%s is a %q of the meta shard", n.Name, n.MetaRole)
		}
	}
	shards, err := c.Shards(ctx)
	for _, s := range shards {
		voters := 0
		for _, r := range s.Replicas {
			if r.Voter {
				voters++
			}
		}
		if voters != 3 {
			return fmt.Errorf("shard %s has %d voters: %+v", s.ID, voters, s.Replicas)
		}
	}
	return err
}

// recoverWithCrashes recovers a node with a command that is killed several times before it may
// finish, and returns its output.
func recoverWithCrashes(t *testing.T, dir string) string {
	t.Helper()
	for life := 50 * time.Millisecond; life < 2*time.Second; life += life / 2 {
		cmd := exec.Command(harness.Binary(t), "recover", "--yes", "--data-dir", dir)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		kill := time.AfterFunc(life, func() { _ = cmd.Process.Kill() })
		err := cmd.Wait()
		if kill.Stop() && err != nil {
			t.Errorf("recover after a crash: %v", err)
		}
		if err == nil {
			break // the next would be another recovery, which has nothing to lose any more
		}
	}
	got := harness.Run(t, "recover", "--yes", "--data-dir", dir)
	if got.Code != 0 {
		t.Fatalf("recover after crashes: %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	return got.Stdout
}

// contents returns the ranges and the numbers of keys that recover has printed.
func contents(printed string) string {
	var out []string
	for line := range strings.Lines(printed) {
		f := strings.Fields(line)
		if len(f) == 0 {
			break
		}
		out = append(out, strings.Join(f[1:4], " "))
	}
	return strings.Join(out, "\n")
}
