//go:build blackbox && regions

package blackbox

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

const regionsApart = 220 * time.Millisecond

// measure prints the median time of a request in round trips. In path and body, # stands for a number
// that is different each time.
func (d *devRun) measure(t *testing.T, what string, clients, node int, method, path, body string) {
	const each = 9
	took := make([]time.Duration, clients*each)
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			for i := c * each; i < (c+1)*each; i++ {
				time.Sleep(rand.N(regionsApart))
				unique := strings.NewReplacer("#", fmt.Sprint(i))
				began := time.Now()
				a, err := harness.Do(t.Context(), method, d.url(node, unique.Replace(path)), unique.Replace(body), limit)
				if took[i] = time.Since(began); err != nil || a.Status >= http.StatusMultipleChoices {
					t.Errorf("%s: %v %d %s", what, err, a.Status, a.Body)
				}
			}
		})
	}
	wg.Wait()
	slices.Sort(took)
	fmt.Printf("%-48s %.2f round trips of %s\n", what, float64(took[len(took)/2])/float64(regionsApart), regionsApart)
}

// awaitShards waits until every shard is as wanted.
func awaitShards(t *testing.T, c *client.Client, wanted func(s client.Shard, leaderZone string) bool) {
	harness.Eventually(t, "shards are in place", func(ctx context.Context) error {
		nodes, err := c.Nodes(ctx)
		if err != nil {
			return err
		}
		zones := map[string]string{}
		for _, n := range nodes {
			zones[n.ID] = n.Zone
		}
		shards, err := c.Shards(ctx)
		for _, s := range shards {
			if !wanted(s, zones[s.Leader]) {
				return fmt.Errorf("%+v", s)
			}
		}
		return err
	})
}

// TestBenchRegions is `make bench-regions`.
func TestBenchRegions(t *testing.T) {
	t.Run("spread", func(t *testing.T) {
		t.Parallel()
		d, c := startRegions(t, regionsApart, "eu", "us", "ap")
		d.succeeds(t, 1, http.MethodPatch, "/v1/config", `{"leader_zone": "eu"}`)
		awaitShards(t, c, func(_ client.Shard, zone string) bool { return zone == "eu" })
		d.measure(t, "put at the leader, other writes in flight", 6, 1, http.MethodPut, "/v1/kv/k#", "v")
		d.measure(t, "get at a follower", 1, 2, http.MethodGet, "/v1/kv/k0", "")
		d.measure(t, "scan of three shards", 1, 1, http.MethodGet, "/v1/kv?limit=1000", "")
		d.measure(t, "transaction over two shards, both led here", 1, 1, http.MethodPost, "/v1/txn",
			`{"then": [{"op": "put", "key": "0#", "value": "v"}, {"op": "put", "key": "z#", "value": "v"}]}`)
	})
	t.Run("home", func(t *testing.T) {
		t.Parallel()
		d, c := startRegions(t, regionsApart, "eu", "us", "eu", "us", "eu", "us")
		for _, zone := range []string{"eu", "us"} {
			d.succeeds(t, 1, http.MethodPut, "/v1/rules/"+zone, fmt.Sprintf(`{"prefix": "%s/", "zones": [%q]}`, zone, zone))
		}
		for i, zone := range []string{"eu", "us"} {
			awaitShards(t, c, func(s client.Shard, leaderZone string) bool {
				holds := s.Start <= zone+"/" && (s.End == "" || s.End > zone+"/")
				return !holds || s.Start == zone+"/" && s.End == zone+"0" && leaderZone == zone && len(s.Replicas) == 3
			})
			harness.Eventually(t, "the rules are met", func(ctx context.Context) error {
				began := time.Now()
				_, err := harness.Do(ctx, http.MethodPut, d.url(i+1, "/v1/kv/"+zone+"/k"), "v", limit)
				if err == nil && time.Since(began) >= regionsApart {
					err = fmt.Errorf("a put still leaves %s", zone)
				}
				return err
			})
			d.measure(t, "put with a majority at home, in "+zone, 1, i+1, http.MethodPut, "/v1/kv/"+zone+"/k", "v")
			d.measure(t, "get with a majority at home, in "+zone, 1, i+1, http.MethodGet, "/v1/kv/"+zone+"/k", "")
		}
	})
}
