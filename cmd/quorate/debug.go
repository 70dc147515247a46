package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/bundle"
	"github.com/quorate-db/quorate/internal/profile"
)

func debugCommand(env lookupEnv) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "debug",
		Short: "Collect what a bug report needs",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(bundleCommand(env))
	return cmd
}

func bundleCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	o := bundle.Options{Version: thisVersion()}
	cmd := &cobra.Command{
		Use:   "bundle [FILE|-]",
		Short: "Write one archive for a bug report",
		Long: `Write a tar.gz archive with the cluster's versions, settings, shards, problems, events,
slow requests and load, and with the metrics and profiles of every node that responds.
One endpoint is enough. Profiles require a token with the admin role.

The archive holds no value, secret or token, and keys only with --include-keys. It does
hold the names and addresses of nodes, and the names of keyspaces and rules.`,
		Example: "  quorate debug bundle\n  quorate debug bundle report.tar.gz --include-keys --cpu-seconds 30",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := "quorate-bundle-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
			if len(args) > 0 {
				path = args[0]
			}
			if _, err := os.Lstat(path); err == nil && path != "-" {
				return usagef("%s exists: choose another name", path)
			}
			switch {
			case path == "":
				return usagef("the file's name is empty")
			case path == "-" && terminal(cmd.OutOrStdout()):
				return usagef("standard output is a terminal: name a file")
			case o.CPUSeconds < 0 || o.CPUSeconds > profile.SecondsMax:
				return usagef("--cpu-seconds: want 0 to %d", profile.SecondsMax)
			}
			return f.withClient(func(c *client.Client) error { return writeBundle(cmd, c, path, o, f.output) })
		},
	}
	f.addTo(cmd, env, formatPlain)
	cmd.Flags().BoolVar(&o.Keys, "include-keys", false, "keep keys: the bounds of shards, prefixes, and slow and hot keys")
	cmd.Flags().IntVar(&o.CPUSeconds, "cpu-seconds", 5, "for how long each node records a CPU profile; 0 = none")
	return cmd
}

// writeBundle writes a bundle to a file, whose name it prints, or to standard output.
func writeBundle(cmd *cobra.Command, c *client.Client, path string, o bundle.Options, output format) error {
	var result bundle.Result
	fill := func(w io.Writer) (err error) {
		result, err = bundle.Write(cmd.Context(), w, c, o)
		for _, line := range result.Missing {
			fmt.Fprintln(cmd.ErrOrStderr(), "missing:", shown(line))
		}
		return err
	}
	if path == "-" {
		return fill(cmd.OutOrStdout())
	}
	if err := atomicfile.Stream(path, fill); err != nil {
		return err
	}
	summary := map[string]any{"file": path, "parts": result.Files, "missing": len(result.Missing)}
	return printWritten(cmd.OutOrStdout(), output, path, summary)
}
