package browser

import (
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// TestZones shows each zone with its machines and distance, and the rules.
func TestZones(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 1, Zones: []string{"eu", "us"}})
	if err := c.Admin().SetRule(t.Context(), client.Rule{Name: "eu", Prefix: "eu/", LeaderZones: []string{"eu"}}); err != nil {
		t.Fatal(err)
	}
	p := open(t, c.Endpoints(), "/")
	for _, text := range []string{"eu: node1, node3", "us: node2; ", " ms from node1 and back", "Rule eu: keys under eu/ have 3 copies, led from eu"} {
		p.until(text, func(view) bool {
			return strings.Contains(value[string](p, `document.getElementById('zones').innerText`), text)
		})
	}
}
