package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// findSetting returns the setting with this name, which may have dashes for underscores.
func findSetting(name string) (*kv.Setting, error) {
	var names []string
	for i := range kv.Settings {
		s := &kv.Settings[i]
		if s.Name == strings.ReplaceAll(name, "-", "_") {
			return s, nil
		}
		names = append(names, s.Name)
	}
	return nil, usagef("setting %q: want one of %s", name, strings.Join(names, ", "))
}

// applySetting parses NAME=VALUE into c and returns the setting.
func applySetting(c *kv.ClusterConfig, arg string) (*kv.Setting, error) {
	name, value, ok := strings.Cut(arg, "=")
	if !ok {
		return nil, usagef("%q: want SETTING=VALUE", arg)
	}
	s, err := findSetting(name)
	if err != nil {
		return nil, err
	}
	switch v := s.Field(c).(type) {
	case *int:
		*v, err = strconv.Atoi(value)
	case *int64:
		*v, err = parseSize(value)
	case *float64:
		*v, err = strconv.ParseFloat(value, 64)
	case *bool:
		*v, err = strconv.ParseBool(value)
	case *kv.Duration:
		err = v.UnmarshalText([]byte(value))
	case *string:
		*v = value
	}
	if err != nil {
		return nil, usagef("%s: %w", s.Name, err)
	}
	return s, nil
}

// settingShown returns the setting's value in c for a table; applySetting can parse it.
func settingShown(s *kv.Setting, c *kv.ClusterConfig) string {
	if n, ok := s.Field(c).(*int64); ok {
		return sizeShown(*n)
	}
	return shown(s.Text(c))
}

// settingFlag is the flag --setting. It may be repeated, and hold several separated by commas.
type settingFlag struct {
	config kv.ClusterConfig
	args   []string // the same flags for another process
	given  []string // the names of the settings that the user has set
}

// String, Set and Type implement pflag.Value.
func (f *settingFlag) String() string { return "" }

// Set parses NAME=VALUE,….
func (f *settingFlag) Set(text string) error {
	f.args = append(f.args, "--setting="+text)
	for arg := range strings.SplitSeq(text, ",") {
		s, err := applySetting(&f.config, arg)
		if err != nil {
			return err
		}
		f.given = append(f.given, s.Name)
	}
	return nil
}

// Type names the flag's values in help texts.
func (f *settingFlag) Type() string { return "name=value" }

func (f *settingFlag) addTo(flags *pflag.FlagSet) {
	f.config = kv.DefaultClusterConfig()
	flags.Var(f, "setting", "new cluster: initial values of settings that 'quorate config' shows, separated by commas")
}

// sizeUnits are the suffixes of sizes on the command line.
var sizeUnits = []struct {
	suffix string
	bytes  int64
}{
	{"kib", 1 << 10}, {"mib", 1 << 20}, {"gib", 1 << 30}, {"tib", 1 << 40},
	{"kb", 1e3}, {"mb", 1e6}, {"gb", 1e9}, {"tb", 1e12},
	{"k", 1 << 10}, {"m", 1 << 20}, {"g", 1 << 30}, {"t", 1 << 40}, {"b", 1},
}

// parseSize parses a number of bytes: 1048576, 256MiB, 1.5g, 10MB. K, M, G and T alone are
// powers of 1024.
func parseSize(text string) (int64, error) {
	bad := func() (int64, error) {
		return 0, fmt.Errorf("%q: want a size like 1048576, 256MiB or 2GB", text)
	}
	s := strings.ToLower(strings.TrimSpace(text))
	unit := int64(1)
	for _, u := range sizeUnits {
		if rest, ok := strings.CutSuffix(s, u.suffix); ok {
			s, unit = strings.TrimSpace(rest), u.bytes
			break
		}
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		if n < 0 || n > math.MaxInt64/unit {
			return bad()
		}
		return n * unit, nil
	}
	f, err := strconv.ParseFloat(s, 64)
	if err != nil || !(f >= 0 && f*float64(unit) < math.MaxInt64) || strings.ContainsAny(s, "xpin") {
		return bad()
	}
	return int64(f * float64(unit)), nil
}

// sizeShown writes a size so that parseSize reads the same.
func sizeShown(n int64) string {
	for i := 3; i >= 0; i-- {
		if u := sizeUnits[i].bytes; n != 0 && n%u == 0 {
			return strconv.FormatInt(n/u, 10) + []string{"KiB", "MiB", "GiB", "TiB"}[i]
		}
	}
	return strconv.FormatInt(n, 10)
}

// sizeFlag is a size on the command line.
type sizeFlag int64

// String, Set and Type implement pflag.Value.
func (f *sizeFlag) String() string { return sizeShown(int64(*f)) }

// Set reads a size.
func (f *sizeFlag) Set(s string) error {
	n, err := parseSize(s)
	*f = sizeFlag(n)
	return err
}

// Type names the flag's values in help texts.
func (f *sizeFlag) Type() string { return "size" }

func configCommand(env lookupEnv) *cobra.Command {
	cmd := configGetCommand(env)
	cmd.Use, cmd.Args = "config", cobra.NoArgs
	cmd.Short = "Show or change the settings of the cluster"
	cmd.Long = `Show or change the settings of the cluster:

` + settingsList()
	cmd.Example = "  quorate config\n  quorate config get dead_grace\n  quorate config set replication_factor=5 split_bytes=128MiB dead_grace=2m"
	cmd.AddCommand(configGetCommand(env), configSetCommand(env))
	return cmd
}

func settingsList() string {
	var b strings.Builder
	for _, s := range kv.Settings {
		fmt.Fprintf(&b, "  %-19s %s\n", s.Name, s.Help)
	}
	return strings.TrimSuffix(b.String(), "\n")
}

func configGetCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "get [SETTING]",
		Short: "Show the settings, or the value of one",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var only *kv.Setting
			if len(args) == 1 {
				var err error
				if only, err = findSetting(args[0]); err != nil {
					return err
				}
			}
			return f.withClient(func(c *client.Client) error {
				cfg, err := c.ClusterConfig(cmd.Context())
				if err != nil {
					return err
				}
				if only != nil && f.output != formatJSON {
					_, err := fmt.Fprintln(cmd.OutOrStdout(), settingShown(only, &cfg))
					return err
				}
				return f.printConfig(cmd.OutOrStdout(), &cfg)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func configSetCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var revision uint64
	cmd := &cobra.Command{
		Use:   "set SETTING=VALUE…",
		Short: "Change one or more settings",
		Long: `Change settings, either all the given ones or none. Sizes take KiB, MiB, GiB (or KB, MB,
GB for powers of 1000), durations s, m, h.

` + settingsList(),
		Example: "  quorate config set replication_factor=5\n  quorate config set split_bytes=128MiB leader_zone=",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change, err := parseChange(args)
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				cfg, err := c.ChangeClusterConfig(cmd.Context(), change, revision)
				if err != nil {
					return err
				}
				if n := cfg.ReplicationFactor; change.ReplicationFactor != nil && n%2 == 0 {
					fmt.Fprintf(cmd.ErrOrStderr(), "note: %d copies stay available through no more failures than %d; %d tolerate one more\n",
						n, n-1, n+1)
				}
				return f.printConfig(cmd.OutOrStdout(), &cfg)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().Uint64Var(&revision, "revision", 0, "only if the settings have this revision")
	return cmd
}

func parseChange(args []string) (client.ConfigChange, error) {
	var change client.ConfigChange
	var config kv.ClusterConfig
	document := map[string]any{}
	for _, arg := range args {
		s, err := applySetting(&config, arg)
		if err != nil {
			return change, err
		}
		if document[s.Name] != nil {
			return change, usagef("%s is set more than once", s.Name)
		}
		document[s.Name] = s.Field(&config)
	}
	raw, err := json.Marshal(document)
	if err != nil {
		return change, usagef("want finite numbers: %w", err)
	}
	return change, json.Unmarshal(raw, &change)
}

func (f *clientFlags) printConfig(w io.Writer, cfg *client.ClusterConfig) error {
	t := table{heading: []string{"SETTING", "VALUE", "MEANING"}}
	for i := range kv.Settings {
		s := &kv.Settings[i]
		t.add(text(s.Name), text(settingShown(s, cfg)), text(s.Help))
	}
	t.add(text("revision"), text(strconv.FormatUint(cfg.Revision, 10)), text("increases with each change"))
	return f.show(w, cfg, t)
}

func rebalanceCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var w waitFlag
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Even out replicas and load",
		Long: `Even out replicas, leaders and load over the nodes. The cluster does this automatically
unless auto_balance is off. --dry-run only shows the steps.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				plan, err := c.Rebalance(cmd.Context(), dryRun)
				if err != nil {
					return err
				}
				if err := f.printPlan(cmd, c, &plan); err != nil || plan.Operation == nil {
					return err
				}
				return f.began(cmd, c, plan.Operation, w)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	w.addTo(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show the steps")
	return cmd
}

func (f *clientFlags) printPlan(cmd *cobra.Command, c *client.Client, plan *client.Rebalancing) error {
	out := cmd.OutOrStdout()
	if len(plan.Steps) == 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), "nothing to do")
	}
	if f.output == formatJSON {
		if plan.Operation != nil {
			return nil // the final document is printed by the caller
		}
		return printJSON(out, plan)
	}
	if len(plan.Steps) == 0 {
		return nil
	}
	name := nodeNames(cmd.Context(), c)
	t := table{heading: []string{"STEP", "SHARD", "FROM", "TO", "SIZE", "WHY"}}
	for i := range plan.Steps {
		s := &plan.Steps[i]
		shard := "-"
		if s.Shard != 0 {
			shard = s.Shard.String()
		}
		t.add(text(s.Kind), text(shard), text(name(s.From)), text(name(s.To)), size(s.Bytes), text(shown(s.Reason)))
	}
	w := out
	if plan.Operation != nil {
		w = cmd.ErrOrStderr() // the operation is the answer
	}
	return t.print(w, f.output, colours(w, f.env))
}
