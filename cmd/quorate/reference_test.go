package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const referencePath = "../../docs/commands.md"

// TestCommandReferenceIsCurrent compares docs/commands.md with the program's help. With -rewrite,
// it writes the page.
func TestCommandReferenceIsCurrent(t *testing.T) {
	want := commandReference()
	if flag.Lookup("rewrite").Value.String() == "true" { // datadriven defines the flag
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Error("docs/commands.md is out of date: run go test ./cmd/quorate -run CommandReference -rewrite")
	}
}

// commandReference returns the text of docs/commands.md.
func commandReference() string {
	env := func(string) (string, bool) { return "", false }
	root := newRoot(streams{}, env, serverCommands(env)...)
	var client cobra.Command
	new(clientFlags).addTo(&client, env, formatTable)

	var page strings.Builder
	page.WriteString("# Commands\n\n<!-- Generated: go test ./cmd/quorate -run CommandReference -rewrite -->\n\n")
	page.WriteString("This page has the same text as `quorate help COMMAND`.\n\n")
	writeBlock(&page, root.Long)
	page.WriteString("| command | purpose |\n|---|---|\n")
	commands := commandsByGroup(root)
	for _, cmd := range commands {
		fmt.Fprintf(&page, "| [`%s`](#%s) | %s |\n", cmd.Name(), manName(cmd), cmd.Short)
	}
	page.WriteString("\n## Client flags\n\nCommands that connect to a cluster share these flags.\n\n")
	writeBlock(&page, client.Flags().FlagUsagesWrapped(100))
	for _, cmd := range commands {
		writeCommand(&page, cmd, "##", client.Flags())
	}
	return strings.TrimSuffix(page.String(), "\n")
}

// commandsByGroup returns the visible commands in the order of the program's help.
func commandsByGroup(root *cobra.Command) (out []*cobra.Command) {
	for _, group := range append(root.Groups(), &cobra.Group{}) {
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID && cmd.IsAvailableCommand() {
				out = append(out, cmd)
			}
		}
	}
	return out
}

// writeCommand writes the sections of a command and its subcommands. If the command has the shared
// flags, a link replaces those that it does not change.
func writeCommand(page *strings.Builder, cmd *cobra.Command, heading string, shared *pflag.FlagSet) {
	connects := true
	shared.VisitAll(func(f *pflag.Flag) { connects = connects && cmd.Flags().Lookup(f.Name) != nil })
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if s := shared.Lookup(f.Name); !connects || s == nil || s.Usage != f.Usage || s.DefValue != f.DefValue {
			own.AddFlag(f)
		}
	})
	text := cmd.UseLine() + "\n\n" + strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short))
	if cmd.Example != "" {
		text += "\n\nExamples:\n" + cmd.Example
	}
	if own.HasAvailableFlags() {
		text += "\n\nFlags:\n" + own.FlagUsagesWrapped(100)
	}
	fmt.Fprintf(page, "%s %s\n\n", heading, cmd.CommandPath())
	writeBlock(page, text)
	if connects {
		page.WriteString("It also takes the [client flags](#client-flags).\n\n")
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			writeCommand(page, sub, "###", shared)
		}
	}
}

func writeBlock(page *strings.Builder, text string) {
	page.WriteString("```text\n")
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		page.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	page.WriteString("```\n\n")
}
