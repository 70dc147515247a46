package upgrade

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// lines returns the lines of a file in testdata, without comments.
func lines(t *testing.T, name string) []string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(strings.Split(string(data), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

// cmd/quorate checks the commands and flags in the same file.
func TestWhatWasOfferedStays(t *testing.T) {
	today, err := Surface("../..")
	if err != nil {
		t.Fatal(err)
	}
	contradicted, kinds := lines(t, "contradicted.txt"), map[string]int{}
	for _, fact := range lines(t, "offered.txt") {
		kind, _, _ := strings.Cut(fact, " ")
		kinds[kind]++
		if _, found := slices.BinarySearch(today, fact); !found && kind != "quorate" && !slices.Contains(contradicted, fact) {
			t.Errorf("a release offered this, and it is gone: %s", fact)
		}
	}
	if kinds["http"] == 0 || kinds["metric"] == 0 || kinds["variable"] == 0 {
		t.Errorf("offered.txt has only %v", kinds)
	}
}
