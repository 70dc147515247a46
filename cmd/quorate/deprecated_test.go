package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/kv"
)

// Every command, alias and flag that a release had still exists, and so does each flag's variable.
func TestReleasedCommandsStay(t *testing.T) {
	offered, err := os.ReadFile("../../test/upgrade/testdata/offered.txt")
	if err != nil {
		t.Fatal(err)
	}
	env := func(string) (string, bool) { return "", false }
	root, checked := newRoot(streams{}, env, serverCommands(env)...), 0
	for line := range strings.Lines(string(offered)) {
		path, flags, _ := strings.Cut(strings.TrimSpace(line), " --")
		words := strings.Fields(path)
		if words[0] != "quorate" {
			continue
		}
		checked++
		cmd, rest, err := root.Find(words[1:])
		if err != nil || len(rest) > 0 {
			t.Errorf("gone: %s", line)
		} else if name, letter, _ := strings.Cut(flags, " -"); name != "" {
			if f := cmd.Flag(name); f == nil || letter != "" && f.Shorthand != letter {
				t.Errorf("gone: %s", line)
			}
		}
	}
	if checked == 0 {
		t.Error("no commands are listed")
	}
}

func TestDeprecatedFlagsSetSettings(t *testing.T) {
	for line, change := range map[string]func(*kv.ClusterConfig){
		"--dead-grace 2m --leader-zone a,b":          func(c *kv.ClusterConfig) { c.DeadGrace, c.LeaderZone = kv.Duration(2*time.Minute), "a,b" },
		"--split-size 8MiB":                          func(c *kv.ClusterConfig) { c.SplitBytes, c.MergeBytes = 8<<20, 2<<20 },
		"--split-size 8MiB --merge-size 0":           func(c *kv.ClusterConfig) { c.SplitBytes, c.MergeBytes = 8<<20, 0 },
		"--split-load 0 --snapshot-rate 0":           func(c *kv.ClusterConfig) { c.SplitLoad, c.SnapshotRate = 0, 0 },
		"--moves-per-node 3 --moves-per-cluster 9":   func(c *kv.ClusterConfig) { c.MovesPerNode, c.MovesPerCluster = 3, 9 },
		"--retention 1h --log bolt":                  func(c *kv.ClusterConfig) { c.History = kv.Duration(time.Hour) },
		"--retention 0s":                             func(*kv.ClusterConfig) {},
		"--setting dead_grace=3m --dead-grace 1h30m": func(c *kv.ClusterConfig) { c.DeadGrace = kv.Duration(3 * time.Minute) },
	} {
		var settings settingFlag
		flags := (&cobra.Command{}).Flags()
		settings.addTo(flags)
		addDeprecatedServe(flags)
		if err := flags.Parse(strings.Fields(line)); err != nil {
			t.Fatal(err)
		}
		want := kv.DefaultClusterConfig()
		change(&want)
		if err := settings.applyAliases(flags); err != nil || settings.config != want {
			t.Errorf("%s: %+v, %v", line, settings.config, err)
		}
		if warnings := deprecatedIn(flags); !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "is deprecated") }) {
			t.Errorf("%s: warnings %q", line, warnings)
		}
	}
}
