package main

import (
	"slices"
	"testing"

	"github.com/quorate-db/quorate/client"
)

func TestNodesShowDistances(t *testing.T) {
	nodes := []client.Node{{Zone: "eu"}, {Zone: "us"}}
	nodes[1].RoundTripMs = 100.24
	table := nodesTable(nodes)
	table.addDistances(nodes)
	if at := slices.Index(table.heading, "RTT"); at < 0 || table.rows[0][at].text != "-" || table.rows[1][at].text != "100.2ms" {
		t.Errorf("%v: %v", table.heading, table.rows)
	}
}
