package sim

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// linesShown is how many lines of each node's log a failure shows.
const linesShown = 8

var processPattern = regexp.MustCompile(` process=(\S+)`)

func readTrace(t *testing.T, path string) []byte {
	trace, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	return trace
}

// lastLines returns the end of each node's log in a trace.
func lastLines(trace []byte) string {
	logs := map[string][]string{}
	for line := range strings.Lines(string(trace)) {
		if m := processPattern.FindStringSubmatch(line); m != nil {
			logs[m[1]] = append(logs[m[1]], line)
		}
	}
	var b strings.Builder
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		lines := logs[node]
		fmt.Fprintf(&b, "the last lines of %s:\n%s", node, strings.Join(lines[max(0, len(lines)-linesShown):], ""))
	}
	return b.String()
}

// firstDifference describes where two traces part. It returns "" if they are equal.
func firstDifference(a, b []byte) string {
	first, second := strings.Split(string(a)+"(end)", "\n"), strings.Split(string(b)+"(end)", "\n")
	for i := range min(len(first), len(second)) {
		if first[i] != second[i] {
			return fmt.Sprintf("line %d is\n%s\nor\n%s", i+1, first[i], second[i])
		}
	}
	return ""
}

func TestTraces(t *testing.T) {
	trace := "msg=early process=n2\n  1.0000s crash n2\n" + strings.Repeat("msg=busy process=n1 shard=1\n", 100)
	want := "the last lines of n1:\n" + strings.Repeat("msg=busy process=n1 shard=1\n", linesShown) + "the last lines of n2:\nmsg=early process=n2\n"
	if got := lastLines([]byte(trace)); got != want {
		t.Errorf("last lines:\n%s", got)
	}
	for other, want := range map[string]string{"a\nb\n": "", "a\nc\n": "line 2 is\nb\nor\nc", "a\n": "line 2 is\nb\nor\n(end)"} {
		if got := firstDifference([]byte("a\nb\n"), []byte(other)); got != want {
			t.Errorf("difference to %q: %q", other, got)
		}
	}
}
