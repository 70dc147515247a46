//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// TestRules sets two rules and waits until they are met, also after the leaders' node was killed and
// started again.
func TestRules(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 4, Shards: 1, Zones: []string{"us", "us", "us", "eu"}})
	quorate(t, c, "put", "eu/ada", "1")
	quorate(t, c, "rules", "set", "eu", "--prefix", "eu/", "--leader-zones", "eu")
	quorate(t, c, "rules", "set", "us", "--prefix", "us/", "--zones", "us")
	err := c.Admin().SetRule(t.Context(), client.Rule{Name: "eu", Prefix: "eu/", Zones: []string{"eu"}})
	if client.CodeOf(err) != "conflict" || !strings.Contains(err.Error(), "3 copies in eu") {
		t.Errorf("an impossible rule: %v", err)
	}
	met := func(ctx context.Context) error {
		nodes, err := c.Admin().Nodes(ctx)
		if err != nil {
			return err
		}
		shards, err := c.Admin().Shards(ctx)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(nodes, func(n client.Node) bool { return n.Zone == "eu" })
		if at < 0 { // the node that answered has just started, and has not found the meta leader yet
			return fmt.Errorf("nodes: %+v", nodes)
		}
		eu := nodes[at].ID
		home := slices.ContainsFunc(shards, func(s client.Shard) bool { return s.Start == "eu/" && s.Leader == eu })
		inside := slices.ContainsFunc(shards, func(s client.Shard) bool {
			return s.Start == "us/" && len(s.Replicas) == 3 && !slices.ContainsFunc(s.Replicas, func(r client.Replica) bool { return r.Node == eu })
		})
		if len(shards) != 5 || !home || !inside {
			return fmt.Errorf("shards: %+v", shards)
		}
		return nil
	}
	harness.Eventually(t, "the rules are met", met)
	if err := c.Kill(4); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "another node leads", func(ctx context.Context) error {
		if got := harness.Run(t, "put", "eu/ada", "2", "--endpoint="+c.Endpoint(1)); got.Code != 0 {
			return fmt.Errorf("put: %s", got.Stderr)
		}
		if met(ctx) == nil {
			return fmt.Errorf("the killed node is still listed as the leader")
		}
		return nil
	})
	if err := c.Start(4); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the leader is back", met)
	if got := quorate(t, c, "rules").Stdout; !strings.Contains(got, "eu/") || !strings.Contains(got, "us/") {
		t.Errorf("the rules are:\n%s", got)
	}
}
