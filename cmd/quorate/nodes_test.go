package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// TestDiskColumns: a full disk shows that nothing is free, and a node of an older release shows dashes.
func TestDiskColumns(t *testing.T) {
	nodes := []client.Node{
		{Name: "full", Alive: true, DiskBytes: 9 << 20},
		{Name: "old", Alive: true, DiskBytes: 9 << 20},
	}
	nodes[0].DiskUse = kv.DiskUse{
		LiveBytes: 1 << 20, HistoryBytes: 2 << 20, LogBytes: 3 << 20, ReclaimableBytes: 4 << 20, DiskSize: 10 << 20, DiskFull: true,
	}
	all := nodesTable(nodes)
	all.addDiskUse(nodes)
	for _, table := range []table{all, disksTable(nodes)} {
		at := slices.Index(table.heading, "LIVE")
		for i, want := range []string{"1.0 MiB,2.0 MiB,3.0 MiB,4.0 MiB,9.0 MiB,0 B", "-,-,-,-,9.0 MiB,-"} {
			var got []string
			for _, c := range table.rows[i][at : at+6] {
				got = append(got, c.text)
			}
			if strings.Join(got, ",") != want {
				t.Errorf("%v of %s: %q, want %s", table.heading[at:at+6], nodes[i].Name, got, want)
			}
		}
	}
}
