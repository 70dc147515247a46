//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// startRegions starts dev with one node for each of zones, and returns a client of the first.
func startRegions(t *testing.T, apart time.Duration, zones ...string) (*devRun, *client.Client) {
	t.Helper()
	d := startDev(t, harness.FreePorts(t, len(zones), devPeerOffset), "--nodes", strconv.Itoa(len(zones)), "--shards", "3",
		"--zones", strings.Join(zones, ","), "--delay", apart.String())
	row := regexp.MustCompile(`^node\d+ +(\d+) `)
	for line := range d.lines { // dev ends if its cluster is not ready in time
		if m := row.FindStringSubmatch(line); m != nil {
			pid, _ := strconv.Atoi(m[1])
			d.pids = append(d.pids, pid)
		}
		if strings.HasPrefix(line, "cluster ready") {
			c, err := client.New(client.Config{Endpoints: []string{d.url(1, "")}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			return d, c
		}
	}
	t.Fatalf("dev ended: %s", d.said())
	return nil, nil
}

// succeeds repeats a request until the node answers it with success.
func (d *devRun) succeeds(t *testing.T, node int, method, path, body string) {
	t.Helper()
	harness.Eventually(t, method+" "+path, func(ctx context.Context) error {
		a, err := harness.Do(ctx, method, d.url(node, path), body, limit)
		if err == nil && a.Status >= http.StatusMultipleChoices {
			err = fmt.Errorf("%d %s", a.Status, a.Body)
		}
		return err
	})
}

// TestRegionsFarApart: with default settings, nodes that are 400 ms apart found a cluster, serve,
// know their distances, and survive the loss of one of them.
func TestRegionsFarApart(t *testing.T) {
	t.Parallel()
	const apart = 400 * time.Millisecond
	d, c := startRegions(t, apart, "eu", "us", "ap")
	serve := func(nodes ...int) {
		for i, key := range []string{"0", "Q", "z"} { // one in each shard
			d.succeeds(t, nodes[i], http.MethodPut, "/v1/kv/"+key, "v")
			d.succeeds(t, nodes[(i+1)%3], http.MethodGet, "/v1/kv/"+key, "")
		}
	}
	serve(1, 2, 3)
	harness.Eventually(t, "distances and no problems", func(ctx context.Context) error {
		nodes, err := c.Nodes(ctx)
		for _, n := range nodes {
			if n.Zone != "eu" && n.RoundTripMs < float64(apart.Milliseconds()) {
				return fmt.Errorf("%s is %g ms away", n.Name, n.RoundTripMs)
			}
		}
		if err != nil {
			return err
		}
		problems, err := c.Problems(ctx)
		if len(problems) > 0 {
			return fmt.Errorf("%+v", problems)
		}
		return err
	})
	if err := syscall.Kill(d.pids[1], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	serve(1, 3, 1)
}
