package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/client"
)

// envPrefix begins the environment variable of every flag: --data-dir is
// QUORATE_DATA_DIR.
const envPrefix = "QUORATE_"

// serverCommands are the commands that run nodes instead of talking to them.
func serverCommands(env lookupEnv) []*cobra.Command {
	return []*cobra.Command{serveCommand(env), devCommand(env), secretCommand(env), certCommand(env), recoverCommand(env), kubernetesCommand(env)}
}

// newRoot returns the root command with the commands that talk to a cluster and the given ones.
func newRoot(std streams, env lookupEnv, more ...*cobra.Command) *cobra.Command {
	var version bool
	root := &cobra.Command{
		Use:   "quorate",
		Short: "A consistent, replicated key-value database behind plain HTTP",
		Long: `A consistent, replicated key-value database behind plain HTTP.

Start a cluster on this machine with 'quorate dev', then talk to it:

  quorate put greeting hello
  quorate get greeting
  quorate nodes

Every flag can also be set by an environment variable: --endpoint by
QUORATE_ENDPOINT, and so on. Exit codes: 0 ok, 1 error, 2 usage, 3 not found,
4 condition false, 5 unavailable, 6 outcome unknown.`,
		Args:          cobra.NoArgs,
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if version {
				return printVersion(cmd.OutOrStdout(), formatPlain, thisVersion())
			}
			return cmd.Help()
		},
	}
	root.Flags().BoolVarP(&version, "version", "v", false, "print the version of this binary")
	root.SetIn(std.in)
	root.SetOut(std.out)
	root.SetErr(std.err)
	root.AddGroup(
		&cobra.Group{ID: "server", Title: "Run nodes:"},
		&cobra.Group{ID: "data", Title: "Read and write:"},
		&cobra.Group{ID: "cluster", Title: "Look at the cluster:"},
		&cobra.Group{ID: "change", Title: "Change the cluster:"},
	)
	add := func(group string, cmds ...*cobra.Command) {
		for _, cmd := range cmds {
			cmd.GroupID = group
			root.AddCommand(cmd)
		}
	}
	add("server", more...)
	add("data", withExplain(getCommand(env)), withExplain(putCommand(env)), withExplain(delCommand(env)), withExplain(addCommand(env)))
	add("data", withExplain(touchCommand(env)), scanCommand(env), watchCommand(env), withExplain(txnCommand(env)))
	add("data", lockCommand(env), leasesCommand(env), importCommand(env), exportCommand(env), backupCommand(env), restoreCommand(env))
	add("cluster", nodesCommand(env), shardsCommand(env), topCommand(env), hotCommand(env), problemsCommand(env), eventsCommand(env), operationsCommand(env), auditCommand(env),
		slowCommand(env), healthCommand(env), checkCommand(env), debugCommand(env), benchCommand(env))
	add("change", drainCommand(env), rebalanceCommand(env), configCommand(env), rulesCommand(env), keyspacesCommand(env), upgradeCommand(env))
	add("change", tokenCommand(env), loginCommand(env), whoamiCommand(env))
	root.AddCommand(manCommand(), versionCommand(env))
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	prepare(root, env)
	addCompletions(root, env)
	return root
}

// prepare makes a command and its subcommands read flags from the environment and report all
// mistakes on the command line as usageErrors.
func prepare(cmd *cobra.Command, env lookupEnv) {
	for _, sub := range cmd.Commands() {
		prepare(sub, env)
	}
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				if cmd.HasAvailableSubCommands() && len(args) > 0 {
					return unknownCommand(cmd, args[0])
				}
				if text := err.Error(); strings.Contains(text, "arg(s)") || strings.HasPrefix(text, "unknown command") {
					path, _, _ := strings.Cut(cmd.UseLine(), " [flags]")
					return usagef("got %s: want '%s'", argumentsText(args), path)
				}
				return usageError{err}
			}
			return nil
		}
	}
	before := cmd.PreRunE
	if plain := cmd.PreRun; before == nil && plain != nil {
		before = func(cmd *cobra.Command, args []string) error { plain(cmd, args); return nil }
	}
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := flagsFromEnv(cmd.Flags(), env); err != nil {
			return usageError{err}
		}
		// cobra repeats these checks later, but does not mark their errors as usage errors.
		if err := cmd.ValidateRequiredFlags(); err != nil {
			return usageError{err}
		}
		if err := cmd.ValidateFlagGroups(); err != nil {
			return usageError{err}
		}
		if err := refuseEmptyConditions(cmd, env); err != nil {
			return err
		}
		if fence, ok := env(fenceVariable); ok && fence != "" {
			cmd.SetContext(client.WithFence(cmd.Context(), fence))
		}
		if before != nil {
			return before(cmd, args)
		}
		return nil
	}
}

// argumentsText returns "no arguments", or "2 arguments".
func argumentsText(args []string) string {
	switch len(args) {
	case 0:
		return "no arguments"
	case 1:
		return "1 argument"
	}
	return fmt.Sprint(len(args), " arguments")
}

// unknownCommand returns the error for an unknown subcommand of cmd, with suggestions.
func unknownCommand(cmd *cobra.Command, word string) error {
	cmd.SuggestionsMinimumDistance = 2
	var meant []string
	for _, name := range slices.Compact(cmd.SuggestionsFor(word)) { // cobra repeats a name that is also similar
		meant = append(meant, "'"+cmd.CommandPath()+" "+name+"'")
	}
	if word == "list" || word == "ls" {
		meant = append(meant, "'"+cmd.CommandPath()+"'")
	}
	text := fmt.Sprintf("unknown command %q", cmd.CommandPath()+" "+word)
	if len(meant) > 0 {
		text += ": did you mean " + strings.Join(meant, " or ") + "?"
	}
	return usageError{errors.New(text)}
}

// flagsFromEnv sets the flags that the command line left alone.
func flagsFromEnv(flags *pflag.FlagSet, env lookupEnv) error {
	var failed error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "help" || f.Name == "version" || failed != nil {
			return
		}
		name := envPrefix + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		if value, ok := env(name); ok && value != "" {
			if err := flags.Set(f.Name, value); err != nil {
				failed = fmt.Errorf("environment variable %s: %w", name, err)
			}
		}
	})
	return failed
}
