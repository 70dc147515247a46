package arch

import (
	"math"
	"strconv"
	"strings"
	"testing"
)

// tableCell returns a cell of the first table row that has the given label in column 0.
func tableCell(t *testing.T, page, label string, column int) string {
	t.Helper()
	_, rest, found := strings.Cut(page, "\n| "+label+" |")
	row, _, _ := strings.Cut(rest, "\n")
	cells := strings.Split(row, "|")
	if !found || column > len(cells) {
		t.Fatalf("no row %q with a column %d", label, column)
	}
	return cells[column-1]
}

// The README's ratios to etcd are those of the generated results, rounded.
func TestHeadlineFiguresAreTheResults(t *testing.T) {
	pages := markdown(t)
	small := []string{"put, 64 clients", "get, 64 clients", "transaction of 2 keys, 64 clients"}
	const shared = "256 goroutines of one client"
	for _, row := range []struct {
		label  string
		column int // in the results
		loads  []string
	}{
		{"one shard, 64 clients", 1, small},
		{"16 shards, 64 clients", 2, small},
		{"one shard, " + shared, 1, []string{"put, " + shared, "get, " + shared}},
		{"one shard, 64 clients, values of 4 KiB", 1, []string{"put of 4 KiB, 64 clients", "get of 4 KiB, 64 clients"}},
	} {
		for i, load := range row.loads {
			_, ratio, _ := strings.Cut(tableCell(t, pages["bench/results/etcd.md"], load, row.column), "(")
			want, err := strconv.ParseFloat(strings.Trim(ratio, ") "), 64)
			if err != nil {
				t.Fatal(err)
			}
			cell := strings.Trim(tableCell(t, pages["README.md"], row.label, i+1), "* ")
			got, err := strconv.ParseFloat(cell, 64)
			if err != nil || math.Abs(got-want) > 0.051 {
				t.Errorf("README.md has %q for %q in the row %q; the results have %.2f", cell, load, row.label, want)
			}
		}
	}
}
