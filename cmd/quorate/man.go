package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// manCommand writes the help texts as manual pages. cobra's own generator reads them as Markdown,
// which runs their indented examples together.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write a manual page for each command",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return writeManPages(args[0], cmd.Root())
		},
	}
}

func writeManPages(dir string, cmd *cobra.Command) error {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			if err := writeManPages(dir, sub); err != nil {
				return err
			}
		}
	}
	return os.WriteFile(filepath.Join(dir, manName(cmd)+".1"), []byte(manPage(cmd)), 0o644)
}

func manName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

func manPage(cmd *cobra.Command) string {
	var page strings.Builder
	fmt.Fprintf(&page, ".TH %s 1 \"\" \"Quorate %s\"\n", roff(strings.ToUpper(manName(cmd))), roff(thisVersion()["release"]))
	page.WriteString(".nh\n.ad l\n") // a hyphenated flag cannot be copied
	section := func(title, text string) {
		if text != "" {
			fmt.Fprintf(&page, ".SH %s\n%s\n", title, strings.TrimSuffix(text, "\n"))
		}
	}
	section("NAME", roff(manName(cmd)+" - "+cmd.Short))
	section("SYNOPSIS", roff(cmd.UseLine()))
	section("DESCRIPTION", paragraphs(cmd.Long))
	var options, commands strings.Builder
	cmd.Flags().VisitAll(func(f *pflag.Flag) { options.WriteString(manOption(f)) })
	section("OPTIONS", options.String())
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			fmt.Fprintf(&commands, ".TP\n.BR %s (1)\n%s\n", roff(manName(sub)), roff(sub.Short))
		}
	}
	section("COMMANDS", commands.String())
	section("EXAMPLES", paragraphs(cmd.Example))
	if cmd.HasParent() {
		section("SEE ALSO", ".BR "+roff(manName(cmd.Parent()))+" (1)")
	}
	return page.String()
}

func manOption(f *pflag.Flag) string {
	if f.Hidden {
		return ""
	}
	value, usage := pflag.UnquoteUsage(f)
	name := "--" + f.Name
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	switch f.DefValue {
	case "", "false", "0", "0s", "[]":
	default:
		usage += " (default " + f.DefValue + ")"
	}
	return fmt.Sprintf(".TP\n\\fB%s\\fR \\fI%s\\fR\n%s\n", roff(name), roff(value), roff(usage))
}

// paragraphs converts a help text. A paragraph with an indented line keeps its line breaks.
func paragraphs(text string) string {
	var out []string
	for paragraph := range strings.SplitSeq(strings.Trim(text, "\n"), "\n\n") {
		if strings.Contains("\n"+paragraph, "\n ") || strings.Contains("\n"+paragraph, "\n\t") {
			out = append(out, ".nf\n"+roff(paragraph)+"\n.fi")
		} else {
			out = append(out, roff(paragraph))
		}
	}
	return strings.Join(out, "\n.PP\n")
}

// roff escapes text, so that a command that is copied from the page still works.
func roff(text string) string {
	var out strings.Builder
	before := '\n'
	for _, r := range text {
		switch {
		case r == '.' && before == '\n':
			out.WriteString(`\&.`)
		case r == '-':
			out.WriteString(`\-`)
		case r == '\\':
			out.WriteString(`\e`)
		case r == '\'':
			out.WriteString(`\(aq`)
		case r == '`':
			out.WriteString(`\(ga`)
		case r > '~':
			fmt.Fprintf(&out, `\[u%04X]`, r)
		default:
			out.WriteRune(r)
		}
		before = r
	}
	return out.String()
}
