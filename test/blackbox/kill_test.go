//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/test/harness"
)

// TestKills kills leaders and other nodes under load and starts them again: nothing
// that was acknowledged is lost, nothing is applied twice, no read is stale, and
// writes go on.
func TestKills(t *testing.T) {
	t.Parallel()
	random, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	k := startCampaign(t, c, 10, limit, seed)
	var led, others []time.Duration
	for round := range sample.Size(t, 8) {
		k.goOn(t, 300)
		layout := c.Layout(t)
		victim := victim(random, &layout, round)
		l, o := killAndMeasure(t, c, &layout, victim)
		led, others = append(led, l...), append(others, o...)
		k.goOn(t, 300)
		if err := c.Start(victim); err != nil {
			t.Fatal(err)
		}
		c.WaitReady(t)
	}
	k.judge(t, c)
	reportGaps(t, "killed leader", led)
	reportGaps(t, "other shards", others)
}

// victim is the leader of some shard in even rounds, and any node in odd ones.
func victim(random *rand.Rand, l *harness.Layout, round int) int {
	s := &l.Shards[random.IntN(len(l.Shards))]
	if round%2 == 0 {
		return l.LeaderOf(s)
	}
	replicas := l.ReplicasOf(s)
	return replicas[random.IntN(len(replicas))]
}

// killAndMeasure kills a node and measures the gaps.
func killAndMeasure(t testing.TB, c *harness.Cluster, l *harness.Layout, victim int) (led, others []time.Duration) {
	t.Helper()
	if err := c.Kill(victim); err != nil {
		t.Fatal(err)
	}
	return measureGaps(t, c, l, victim)
}

// measureGaps returns how long it takes from now, when a node has gone, until each
// shard acknowledges a write: the shards that the node led, and the rest.
func measureGaps(t testing.TB, c *harness.Cluster, l *harness.Layout, victim int) (led, others []time.Duration) {
	t.Helper()
	dead := time.Now()
	survivor := c.RunningNodes()[0]
	gaps := make([]time.Duration, len(l.Shards))
	errs := make([]error, len(l.Shards))
	var wg sync.WaitGroup
	for i := range l.Shards {
		wg.Go(func() {
			url := c.Endpoint(survivor) + "/v1/kv/" + harness.KeyIn(&l.Shards[i], "gap")
			errs[i] = harness.Await(t.Context(), harness.WaitMax, func(ctx context.Context) error { return putOnce(ctx, url) })
			gaps[i] = time.Since(dead)
		})
	}
	wg.Wait()
	for i := range l.Shards {
		s := &l.Shards[i]
		if errs[i] != nil {
			t.Fatalf("shard %s takes no writes %s after %s was gone: %v", s.ID, gaps[i], localcluster.Name(victim), errs[i])
		}
		if l.LeaderOf(s) == victim {
			led = append(led, gaps[i])
		} else {
			others = append(others, gaps[i])
		}
	}
	return led, others
}

func putOnce(ctx context.Context, url string) error {
	a, err := harness.Do(ctx, http.MethodPut, url, "x", hurry)
	if err == nil && a.Status != http.StatusCreated && a.Status != http.StatusNoContent {
		err = fmt.Errorf("%d %s", a.Status, a.Body)
	}
	return err
}

func reportGaps(t testing.TB, what string, gaps []time.Duration) {
	if len(gaps) == 0 {
		return
	}
	slices.Sort(gaps)
	ms := func(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
	t.Logf("write gap, %s: median %s, largest %s of %d", what, ms(gaps[len(gaps)/2]), ms(gaps[len(gaps)-1]), len(gaps))
}

// TestKillsWhileOneIsDown kills and starts nodes without waiting for the others to
// have caught up, two down at a time: shards may stop, but nothing may go wrong.
func TestKillsWhileOneIsDown(t *testing.T) {
	t.Parallel()
	random, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	// Shards that have stopped must not block all clients for long.
	k := startCampaign(t, c, 30, hurry, seed)
	for range sample.Size(t, 12) {
		k.goOn(t, 300)
		i := 1 + random.IntN(c.Size)
		if !c.Running(i) {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if len(c.RunningNodes()) > c.Size-2 {
			if err := c.Kill(i); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	k.judge(t, c)
}

// TestRestartOfAll stops the whole cluster under load, once in good order and once
// by SIGKILL, and starts it again.
func TestRestartOfAll(t *testing.T) {
	t.Parallel()
	_, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	k := startCampaign(t, c, 10, limit, seed)
	for round := range sample.Size(t, 4) {
		k.goOn(t, 500)
		if round%2 == 0 {
			stopAll(t, c)
		} else {
			var wg sync.WaitGroup
			for i := 1; i <= c.Size; i++ {
				wg.Go(func() {
					if err := c.Kill(i); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
		}
		if err := c.StartAll(); err != nil {
			t.Fatal(err)
		}
		c.WaitReady(t)
	}
	k.judge(t, c)
}

// stopAll stops every node with SIGTERM; each must exit cleanly.
func stopAll(t testing.TB, c *harness.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	begin := time.Now()
	if err := c.StopAll(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
	t.Logf("all nodes stopped in %s", time.Since(begin).Round(time.Millisecond))
}
