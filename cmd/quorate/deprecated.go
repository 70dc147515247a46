package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/kv"
)

// adviceAnnotation marks a deprecated flag, and holds what to do instead. The mechanism of pflag is
// not used: cobra prints its warning to standard output, and not at all for a variable.
const adviceAnnotation = "deprecated"

// deprecate hides a flag. It goes on working, as does its variable.
func deprecate(flags *pflag.FlagSet, name, advice string) {
	flag := flags.Lookup(name)
	flag.Hidden, flag.Annotations = true, map[string][]string{adviceAnnotation: {advice}}
}

// deprecatedIn returns a warning for each deprecated flag that is set.
func deprecatedIn(flags *pflag.FlagSet) []string {
	var warnings []string
	flags.Visit(func(f *pflag.Flag) {
		for _, advice := range f.Annotations[adviceAnnotation] {
			warnings = append(warnings, fmt.Sprintf("--%s is deprecated: %s", f.Name, advice))
		}
	})
	return warnings
}

func warnOfDeprecated(cmd *cobra.Command) {
	for _, warning := range deprecatedIn(cmd.Flags()) {
		cmd.PrintErrln("warning:", warning)
	}
}

// settingAlias is a deprecated flag that gives one setting of a new cluster its value.
type settingAlias struct{ flag, setting string }

// settingAliases are those of both serve and dev.
var settingAliases = []settingAlias{
	{"dead-grace", "dead_grace"}, {"split-size", "split_bytes"}, {"split-load", "split_load"}, {"merge-size", "merge_bytes"},
	{"leader-zone", "leader_zone"}, {"snapshot-rate", "snapshot_rate"},
	{"moves-per-node", "moves_per_node"}, {"moves-per-cluster", "moves_per_cluster"},
}

func addSettingAliases(flags *pflag.FlagSet) {
	for _, a := range settingAliases {
		flags.String(a.flag, "", "")
		deprecate(flags, a.flag, "use --setting "+a.setting+"=VALUE")
	}
}

func addDeprecatedServe(flags *pflag.FlagSet) {
	addSettingAliases(flags)
	flags.Duration("retention", 0, "")
	deprecate(flags, "retention", "use --setting history=VALUE for a new cluster, and 'quorate config set history=VALUE' later")
	flags.String("log", "", "")
	deprecate(flags, "log", "it has no effect; new replicas use the shared log, and existing ones keep theirs")
}

// applyAliases applies the deprecated flags that are set, except where --setting names the same
// setting.
func (f *settingFlag) applyAliases(flags *pflag.FlagSet) error {
	set := func(setting, value string) error {
		if slices.Contains(f.given, setting) {
			return nil
		}
		f.given, f.args = append(f.given, setting), append(f.args, "--setting="+setting+"="+value)
		_, err := applySetting(&f.config, setting+"="+value)
		return err
	}
	for _, a := range settingAliases {
		if flag := flags.Lookup(a.flag); flag.Changed {
			if err := set(a.setting, flag.Value.String()); err != nil {
				return usagef("--%s: %w", a.flag, err)
			}
		}
	}
	// --split-size lowers the default merge size to fit.
	if c := &f.config; flags.Changed("split-size") && c.SplitBytes > 0 && c.MergeBytes > c.SplitBytes/kv.MergeShare {
		if err := set("merge_bytes", fmt.Sprint(c.SplitBytes/kv.MergeShare)); err != nil {
			return err
		}
	}
	// --retention took any duration, and 0 for the default.
	if retention, _ := flags.GetDuration("retention"); retention > 0 {
		return set("history", min(max(retention, kv.HistoryMin), kv.HistoryMax).Round(time.Millisecond).String())
	}
	return nil
}
