package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

const (
	// completionTimeout bounds the time for which a shell waits for the cluster.
	completionTimeout = 2 * time.Second
	// completionKeysMax bounds the keys and folders that are suggested at once.
	completionKeysMax = 500
)

// completers suggests words for the shell. Each method is a cobra.CompletionFunc.
type completers struct{ env lookupEnv }

// addCompletions lets the shell suggest nodes, shards, settings and keys.
func addCompletions(root *cobra.Command, env lookupEnv) {
	c := completers{env}
	type each = []cobra.CompletionFunc
	// By position. The last repeats in commands whose usage has an ellipsis.
	arguments := map[string]each{
		"get": {c.keys}, "put": {c.keys}, "del": {c.keys}, "add": {c.keys}, "touch": {c.keys},
		"scan": {c.keys}, "watch": {c.keys}, "export": {c.keys}, "lock": {c.keys, files},
		"drain": {c.nodes}, "nodes remove": {c.nodes}, "nodes ok-to-stop": {c.nodes},
		"shards split": {c.shards}, "shards merge": {c.shards}, "shards recover": {c.shards},
		"shards move": {c.shards, c.nodes, c.nodes}, "shards transfer": {c.shards, c.nodes},
		"config get": {settingNames("")}, "config set": {settingNames("=")},
	}
	flags := map[string]cobra.CompletionFunc{
		"prefix": c.keys, "start": c.keys, "end": c.keys, "key": c.keys, "node": c.nodes, "setting": settingNames("="),
	}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
		if funcs, ok := arguments[path]; ok {
			cmd.ValidArgsFunction = byPosition(funcs, strings.Contains(cmd.Use, "…") || strings.Contains(cmd.Use, "..."))
		}
		for name, complete := range flags {
			if cmd.Flags().Lookup(name) != nil && (path != "import" || name != "key") { // that is a column
				_ = cmd.RegisterFlagCompletionFunc(name, complete) // fails if the command has its own
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(root)
}

func byPosition(funcs []cobra.CompletionFunc, repeats bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(funcs) && !repeats {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return funcs[min(len(args), len(funcs)-1)](cmd, args, begun)
	}
}

func files(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}

// settingNames suggests settings with their help, each followed by suffix.
func settingNames(suffix string) cobra.CompletionFunc {
	return func(_ *cobra.Command, _ []string, begun string) (names []string, _ cobra.ShellCompDirective) {
		earlier := begun[:strings.LastIndexByte(begun, ',')+1] // --setting takes a list
		for i := range kv.Settings {
			if s := &kv.Settings[i]; strings.HasPrefix(earlier+s.Name, begun) {
				names = append(names, cobra.CompletionWithDesc(earlier+s.Name+suffix, s.Help))
			}
		}
		if suffix != "" {
			return names, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// plainWord matches words that no shell expands. Other clients choose the keys, and completion
// scripts pass suggestions through the shell.
var plainWord = regexp.MustCompile(`^[\pL\pM\pN_./][\pL\pM\pN_./:@%+=,-]*$`)

// ask returns the words from the cluster that continue begun. If the cluster does not answer, there
// are none: an error would garble the command line.
func (c completers) ask(cmd *cobra.Command, begun string, list func(context.Context, *client.Client) []string) (words []string) {
	flags := cmd.Flags()
	if flags.Lookup("endpoint") == nil || flagsFromEnv(flags, c.env) != nil {
		return nil
	}
	f := clientFlags{env: c.env, timeout: completionTimeout}
	f.endpoints, _ = flags.GetStringSlice("endpoint")
	for name, value := range map[string]*string{"ca-file": &f.caFile, "cert-file": &f.certFile, "key-file": &f.keyFile, "token-file": &f.tokenFile} {
		*value, _ = flags.GetString(name)
	}
	_ = f.withClient(func(cl *client.Client) error {
		words = list(cmd.Context(), cl)
		return nil
	})
	return slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, begun) || !plainWord.MatchString(word) })
}

func (c completers) nodes(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
	return c.ask(cmd, begun, func(ctx context.Context, cl *client.Client) (names []string) {
		nodes, _ := cl.Nodes(ctx)
		for i := range nodes {
			names = append(names, nodes[i].Name)
		}
		return names
	}), cobra.ShellCompDirectiveNoFileComp
}

func (c completers) shards(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
	return c.ask(cmd, begun, func(ctx context.Context, cl *client.Client) (ids []string) {
		shards, _ := cl.Shards(ctx)
		for i := range shards {
			ids = append(ids, number(uint64(shards[i].ID)).text)
		}
		return ids
	}), cobra.ShellCompDirectiveNoFileComp
}

// keys suggests keys up to their next slash, like the names of files.
func (c completers) keys(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
	directive := cobra.ShellCompDirectiveNoFileComp
	words := c.ask(cmd, begun, func(ctx context.Context, cl *client.Client) []string {
		if encoding := cmd.Flags().Lookup("key-encoding"); encoding != nil && encoding.Value.String() != "text" {
			return nil
		}
		page, _ := cl.Page(ctx, client.Range{Prefix: begun, Delimiter: "/", KeysOnly: true, Limit: completionKeysMax}, "")
		words := page.CommonPrefixes
		for i := range page.Items {
			words = append(words, page.Items[i].Key)
		}
		if page.Next != "" && begun != "" {
			words = append(words, begun) // or the shell would insert what only the first keys share
		}
		return words
	})
	if slices.ContainsFunc(words, func(word string) bool { return strings.HasSuffix(word, "/") }) {
		directive |= cobra.ShellCompDirectiveNoSpace
	}
	return words, directive
}
