package main

import (
	"os"
	"path/filepath"
	"testing"
)

// test/helm runs these commands as the chart does.

func TestSplitPod(t *testing.T) {
	if set, ordinal, ok := splitPod("db-2-quorate-10"); set != "db-2-quorate" || ordinal != 10 || !ok {
		t.Errorf("got %q, %d, %v", set, ordinal, ok)
	}
	for _, name := range []string{"", "7", "-7", "quorate", "quorate-", "quorate-a"} {
		if _, _, ok := splitPod(name); ok {
			t.Errorf("%q counts as a pod", name)
		}
	}
}

func TestZoneOfAPod(t *testing.T) {
	outside := kubeAPI{env: func(string) (string, bool) { return "", false }}
	restarted := t.TempDir()
	if err := os.WriteFile(filepath.Join(restarted, podZoneFile), []byte("eu-1"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		start podStart
		want  string // "" = an error
	}{
		{podStart{machine: "m1"}, "m1"},
		{podStart{machine: "m1", zones: map[string]string{"m1": "a", "m2": "b"}}, "a"},
		{podStart{machine: "m3", zones: map[string]string{"m1": "a"}}, ""},
		{podStart{machine: "m1", zoneLabel: "zone", api: outside, podDir: restarted}, "eu-1"},
		{podStart{machine: "m1", zoneLabel: "zone", api: outside, podDir: t.TempDir()}, ""},
	} {
		if got, err := c.start.zone(t.Context()); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: got %q, %v", c.start, got, err)
		}
	}
}
