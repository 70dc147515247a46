//go:build blackbox

package blackbox

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// spoil overwrites parts of the largest file that a pattern matches.
func spoil(t *testing.T, pattern string, offsets func(size int) []int) {
	t.Helper()
	paths, _ := filepath.Glob(pattern)
	var path string
	var data []byte
	for _, p := range paths {
		if content, err := os.ReadFile(p); err == nil && len(content) > len(data) {
			path, data = p, content
		}
	}
	if path == "" {
		t.Fatalf("no file %s", pattern)
	}
	for _, at := range offsets(len(data)) {
		copy(data[at:], bytes.Repeat([]byte{0x5a}, 32))
	}
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedFiles damages the files of one node, some at a time. It must get whole again by itself, or
// say what to do.
func TestDamagedFiles(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	for i := range 100 {
		value := make([]byte, 4000)
		_, _ = rand.Read(value)
		if _, err := c.Admin().Put(t.Context(), fmt.Sprint("key", i), value, client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	in := func(pattern string) string { return filepath.Join(dataDir(c, 3), pattern) }
	check := func() harness.Finished { return harness.Run(t, "check", "--endpoint", c.Endpoint(1)) }
	restart := func(damage func()) {
		t.Helper()
		c.WaitCaughtUp(t)
		if err := c.Stop(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		damage()
		if err := c.Cluster.Start(3); err != nil {
			t.Fatal(err)
		}
		c.WaitReady(t)
	}
	whole := func(context.Context) error {
		got := check()
		if aside, _ := filepath.Glob(in("store.damaged*")); got.Code != 0 || strings.Count(got.Stdout, "whole") != 3 || len(aside) > 0 {
			return fmt.Errorf("%q is left; check: %d\n%s%s", aside, got.Code, got.Stdout, got.Stderr)
		}
		return nil
	}
	first := func(int) []int { return []int{0} }

	restart(func() { spoil(t, in("store/engine/*.sst"), func(size int) []int { return []int{size / 2} }) })
	if got := check(); (got.Code != 1 || !strings.Contains(got.Stdout, "damaged")) && len(c.Grep(3, "corruption found")) == 0 {
		t.Errorf("nothing has found the bad block: %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	harness.Eventually(t, "a bad block is repaired", whole)

	restart(func() {
		spoil(t, in("store/engine/MANIFEST*"), first)
		spoil(t, in("runs.json"), first)
		spoil(t, in("bolt/*/raft.db"), func(size int) (pages []int) {
			for at := 2 * os.Getpagesize(); at < size; at += os.Getpagesize() {
				pages = append(pages, at)
			}
			return pages
		})
	})
	harness.Eventually(t, "the database and the meta shard's log are rebuilt", whole)
	restart(func() { spoil(t, in("peers.json"), first) })

	if err := c.Stop(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	if got := check(); got.Code != 1 || !strings.Contains(got.Stdout, "incomplete") {
		t.Errorf("a check while a node is down: %d\n%s%s", got.Code, got.Stdout, got.Stderr)
	}
	spoil(t, in("raftlog/MANIFEST*"), first)
	if got := harness.Run(t, c.Args(3)...); got.Code == 0 || !strings.Contains(got.Stderr, "move the data directory away") {
		t.Errorf("a start with a damaged Raft log: %d\n%s", got.Code, got.Stderr)
	}
}

// TestClonedNode starts a copy of a running node's data directory.
func TestClonedNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2, Plain: true})
	clone := filepath.Join(t.TempDir(), "clone")
	c.Pause(t, 3) // a snapshot of its disk
	if err := os.CopyFS(clone, os.DirFS(dataDir(c, 3))); err != nil {
		t.Fatal(err)
	}
	c.Resume(t, 3)
	port := harness.FreePorts(t, 1, 1)
	got := harness.Run(t, "serve", "--data-dir", clone, "--name", "clone", "--join", c.PeerAddress(1),
		"--http-listen", fmt.Sprint("127.0.0.1:", port), "--peer-listen", fmt.Sprint("127.0.0.1:", port+1))
	if got.Code == 0 || !strings.Contains(got.Stderr, "already runs at "+c.PeerAddress(3)) {
		t.Errorf("the clone: %d\n%s", got.Code, got.Stderr)
	}
	harness.Eventually(t, "the original is listed", func(ctx context.Context) error {
		nodes, err := c.Admin().Nodes(ctx)
		for _, n := range nodes {
			if n.Name == "clone" || !n.Alive {
				return fmt.Errorf("%+v", n)
			}
		}
		return err
	})
	if err := c.Kill(1); err != nil {
		t.Fatal(err)
	}
	rest := c.Client(t, client.Config{Endpoints: []string{c.Endpoint(3)}})
	harness.Eventually(t, "the original still counts for the majority", func(ctx context.Context) error {
		_, err := rest.Put(ctx, "key", []byte("v"), client.PutOptions{})
		return err
	})
}
