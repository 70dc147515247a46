//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// hurry is the deadline of requests that are expected to be refused.
const hurry = 2 * time.Second

// TestTwoOfThreeDown takes the majority from some shards: their reads and writes are refused
// with the correct outcome, the other shards continue, and everything acknowledged exists when
// the nodes return.
func TestTwoOfThreeDown(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{})
	layout := c.WaitSettled(t)
	writer := c.Client(t, client.Config{})
	for i := range layout.Shards {
		if _, err := writer.Put(t.Context(), harness.KeyIn(&layout.Shards[i], "before"), []byte("kept"), client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	layout, down, outcome := loseMajority(t, c)
	first := &layout.Shards[0]
	for _, i := range down {
		if err := c.Kill(i); err != nil {
			t.Fatal(err)
		}
	}
	stopped, absent := 0, map[string]string{}
	for i := range layout.Shards {
		s := &layout.Shards[i]
		lost := 0
		for _, r := range layout.ReplicasOf(s) {
			if slices.Contains(down, r) {
				lost++
			}
		}
		if lost >= 2 {
			stopped++
			t.Run("stopped shard "+s.ID.String(), func(t *testing.T) { absent[s.ID.String()] = testStopped(t, c, s) })
		} else {
			t.Run("working shard "+s.ID.String(), func(t *testing.T) { testWorking(t, c, s) })
		}
	}
	if stopped == 0 || stopped == len(layout.Shards) {
		t.Fatalf("%d of %d shards lost their majority: nothing to compare", stopped, len(layout.Shards))
	}
	for _, i := range down {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	c.WaitReady(t)
	testAllBack(t, c, &layout, absent)
	testProposed(t, c, first, outcome)
}

// loseMajority pauses all replicas of the first shard except its leader's, and writes. The
// leader cannot know the outcome of the write, unless it has already given up leadership. It
// returns the layout at that time, the paused nodes, and the reported outcome.
func loseMajority(t *testing.T, c *harness.Cluster) (layout harness.Layout, down []int, outcome string) {
	layout = c.WaitSettled(t)
	c.WaitCaughtUp(t) // otherwise the remaining replica may lack entries
	first := &layout.Shards[0]
	leader := layout.LeaderOf(first)
	down = slices.DeleteFunc(layout.ReplicasOf(first), func(i int) bool { return i == leader })
	for _, i := range down {
		c.Pause(t, i)
	}
	a := harness.MustDo(t, http.MethodPut, c.Endpoint(leader)+"/v1/kv/"+harness.KeyIn(first, "proposed"), "maybe", hurry)
	if a.Outcome != "unknown" && a.Outcome != "not-applied" {
		t.Errorf("write without a majority: %d %s, want a failure", a.Status, a.Body)
	}
	return layout, down, a.Outcome
}

// testStopped checks what a shard without majority answers at each running node. It
// returns the name of a key that was refused.
func testStopped(t *testing.T, c *harness.Cluster, s *client.Shard) (name string) {
	tries := 0
	for _, method := range []string{http.MethodPut, http.MethodGet} {
		// The first ones may meet a leader that does not know yet.
		harness.Eventually(t, method+" refused", func(ctx context.Context) error {
			key := "before"
			if method == http.MethodPut {
				tries++
				name = fmt.Sprintf("refused%d", tries)
				key = name
			}
			var asked errgroup.Group
			for _, i := range c.RunningNodes() {
				asked.Go(func() error { return refusedAt(ctx, c, i, method, harness.KeyIn(s, key)) })
			}
			return asked.Wait()
		})
	}
	for _, i := range c.RunningNodes() {
		a := harness.MustDo(t, http.MethodGet, c.Endpoint(i)+"/v1/kv/"+harness.KeyIn(s, "before")+"?consistency=stale", "", hurry)
		if a.Status != http.StatusOK || a.Body != "kept" || a.Header.Get("Quorate-Consistency") != "stale" {
			t.Errorf("stale read at node %d: %d %s %s", i, a.Status, a.Header.Get("Quorate-Consistency"), a.Body)
		}
	}
	return name
}

// refusedAt returns nil if a node refuses a request for a key as documented.
func refusedAt(ctx context.Context, c *harness.Cluster, node int, method, key string) error {
	a, err := harness.Do(ctx, method, c.Endpoint(node)+"/v1/kv/"+key, "x", hurry)
	switch {
	case err != nil:
		return fmt.Errorf("node %d: %w", node, err)
	case a.Status != http.StatusServiceUnavailable:
		return fmt.Errorf("node %d: %d %s", node, a.Status, a.Body)
	case method == http.MethodPut && a.Outcome != "not-applied":
		return fmt.Errorf("node %d: outcome %q, want not-applied: %s", node, a.Outcome, a.Body)
	case a.Header.Get("Retry-After") == "":
		return fmt.Errorf("node %d: 503 without Retry-After", node)
	}
	return nil
}

func testWorking(t *testing.T, c *harness.Cluster, s *client.Shard) {
	for _, i := range c.RunningNodes() {
		key := "/v1/kv/" + harness.KeyIn(s, fmt.Sprintf("during%d", i))
		if a := harness.MustDo(t, http.MethodPut, c.Endpoint(i)+key, "kept", limit); a.Status != http.StatusCreated {
			t.Errorf("PUT at node %d: %d %s", i, a.Status, a.Body)
		}
		for _, k := range c.RunningNodes() {
			if a := harness.MustDo(t, http.MethodGet, c.Endpoint(k)+key, "", limit); a.Status != http.StatusOK || a.Body != "kept" {
				t.Errorf("GET at node %d: %d %s", k, a.Status, a.Body)
			}
		}
	}
}

// testProposed checks that a write whose outcome was unknown has one now, the same at
// every node, and that one that was not applied is not there.
func testProposed(t *testing.T, c *harness.Cluster, s *client.Shard, outcome string) {
	seen := map[string]bool{}
	for i := 1; i <= c.Size; i++ {
		a := harness.MustDo(t, http.MethodGet, c.Endpoint(i)+"/v1/kv/"+harness.KeyIn(s, "proposed"), "", limit)
		if a.Status != http.StatusNotFound && (a.Status != http.StatusOK || a.Body != "maybe" || outcome == "not-applied") {
			t.Errorf("node %d: %d %s after outcome %s", i, a.Status, a.Body, outcome)
		}
		seen[fmt.Sprint(a.Status, a.Header.Get("Etag"))] = true
	}
	if len(seen) != 1 {
		t.Errorf("the nodes do not agree on it: %v", seen)
	}
}

// testAllBack checks that every shard works, has what was acknowledged and has
// nothing of what was refused, absent by shard.
func testAllBack(t *testing.T, c *harness.Cluster, layout *harness.Layout, absent map[string]string) {
	for i := range layout.Shards {
		s := &layout.Shards[i]
		for n := 1; n <= c.Size; n++ {
			base := c.Endpoint(n) + "/v1/kv/"
			if a := harness.MustDo(t, http.MethodGet, base+harness.KeyIn(s, "before"), "", limit); a.Status != http.StatusOK || a.Body != "kept" {
				t.Errorf("shard %s at node %d: %d %s", s.ID, n, a.Status, a.Body)
			}
			if name, stopped := absent[s.ID.String()]; stopped {
				if a := harness.MustDo(t, http.MethodGet, base+harness.KeyIn(s, name), "", limit); a.Status != http.StatusNotFound {
					t.Errorf("shard %s at node %d: a write that was not applied is there: %d %s", s.ID, n, a.Status, a.Body)
				}
			}
			if a := harness.MustDo(t, http.MethodPut, base+harness.KeyIn(s, "after"), "x", limit); a.Status != http.StatusCreated && a.Status != http.StatusNoContent {
				t.Errorf("shard %s at node %d: %d %s", s.ID, n, a.Status, a.Body)
			}
		}
	}
}
