package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

func problemsCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:        "problems",
		SuggestFor: []string{"status"},
		Short:      "Show current problems and how to fix them",
		Long: `Show current problems, the worst first, each with the command that helps. critical means
that requests fail or data may be lost, warning that redundancy or balance is lower than
configured, and info that nothing is urgent.

Exit code 1 if something is critical.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				problems, err := c.Problems(cmd.Context())
				if err != nil {
					return err
				}
				if err := f.printProblems(cmd.OutOrStdout(), problems); err != nil {
					return err
				}
				critical := 0
				for i := range problems {
					if problems[i].Severity == kv.SeverityCritical {
						critical++
					}
				}
				if len(problems) == 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), "no problems")
				}
				if critical > 0 {
					return exitError{exitFailure, fmt.Sprintf("%d critical", critical)}
				}
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func (f *clientFlags) printProblems(w io.Writer, problems []client.Problem) error {
	if f.output == formatJSON {
		if problems == nil {
			problems = []client.Problem{}
		}
		return printJSON(w, problems)
	}
	if f.output == formatPlain {
		t := problemsTable(problems)
		return t.print(w, f.output, false)
	}
	for _, line := range problemLines(problems, cmp.Or(lineWidth(w, f.env), 80), colours(w, f.env)) {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}

// problemsTable is for scripts; it has no heading.
func problemsTable(problems []client.Problem) table {
	var t table
	for i := range problems {
		p := &problems[i]
		t.add(text(string(p.Severity)), text(shown(p.Code)), text(timeShown(p.Since.Time)), text(shown(summaryOf(p))), text(dash(shown(p.Help))), text(dash(shown(p.Command))))
	}
	return t
}

// summaryOf returns the summary of a problem, with its key if it has one.
func summaryOf(p *client.Problem) string {
	if p.Key == "" {
		return p.Summary
	}
	return fmt.Sprintf("%s; the key is %q", p.Summary, p.Key)
}

// problemLines formats each problem as a short paragraph: the problem, the remedy, and the
// command on its own line. Nothing is truncated.
func problemLines(problems []client.Problem, width int, colours bool) []string {
	const indent = 10 // longer than the longest severity
	var out []string
	for i := range problems {
		p := &problems[i]
		severity := fmt.Sprintf("%-*s", indent, p.Severity)
		if colour := map[kv.Severity]string{kv.SeverityCritical: red, kv.SeverityWarning: yellow}[p.Severity]; colours && colour != "" {
			severity = "\x1b[" + colour + "m" + severity + "\x1b[0m"
		}
		for _, part := range []string{summaryOf(p), p.Help} {
			for _, line := range wrapped(shown(part), width-indent) {
				out = append(out, severity+line)
				severity = strings.Repeat(" ", indent)
			}
		}
		if p.Command != "" {
			out = append(out, severity+"$ "+shown(p.Command))
		}
	}
	return out
}

// eventsWait is how long one request waits for events; eventsPause is the pause before a retry
// when no node answers.
const (
	eventsWait  = 5 * time.Second
	eventsPause = time.Second
)

func eventsCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var follow bool
	var after uint64
	var last int
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show past events of the cluster",
		Long: `Show past events of the cluster, oldest first: elections, splits, merges, moves, nodes
that joined or died. The cluster keeps the last 1,000 events. With --follow, new events
are printed as they happen; JSON is then one event a line.`,
		Example: "  quorate events --last 20\n  quorate events --follow",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				p := eventsPrinter{f: &f, out: cmd.OutOrStdout(), lines: follow, name: nodeNames(cmd.Context(), c), next: after}
				events, err := allEvents(cmd.Context(), c, after)
				if err != nil {
					return err
				}
				if last > 0 && len(events) > last {
					events = events[len(events)-last:]
				}
				if err := p.print(events); err != nil || !follow {
					return err
				}
				return p.follow(cmd.Context(), c, cmd.ErrOrStderr())
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	flags := cmd.Flags()
	flags.BoolVar(&follow, "follow", false, "print new events until interrupted")
	flags.Uint64Var(&after, "after", 0, "show only events after this sequence number")
	flags.IntVar(&last, "last", 100, "show at most this many, the newest; 0 = all")
	return cmd
}

// allEvents reads all pages.
func allEvents(ctx context.Context, c *client.Client, after uint64) ([]client.Event, error) {
	var all []client.Event
	for {
		events, err := c.Events(ctx, after, kv.EventsMax, 0)
		if err != nil || len(events) == 0 {
			return all, err
		}
		all = append(all, events...)
		after = events[len(events)-1].Seq
	}
}

// eventsPrinter prints events as they arrive.
type eventsPrinter struct {
	f     *clientFlags
	out   io.Writer
	lines bool // JSON: an event a line, not an array
	name  func(id string) string
	next  uint64 // the last that was printed
	begun bool   // the heading is printed
}

func (p *eventsPrinter) print(events []client.Event) error {
	if n := len(events); n > 0 {
		p.next = events[n-1].Seq
	}
	if p.f.output == formatJSON {
		return p.printJSON(events)
	}
	if len(events) == 0 {
		return nil
	}
	t := table{heading: []string{"SEQ", "TIME", "KIND", "NODE", "SHARD", "WHAT"}}
	for i := range events {
		e := &events[i]
		shard := "-"
		if e.Shard != 0 {
			shard = e.Shard.String()
		}
		t.add(number(e.Seq), text(timeShown(e.Time.Time)), text(shown(e.Kind)), text(p.name(e.Node)), text(shard), text(shown(e.Detail)))
	}
	t.headless = p.begun
	p.begun = true
	return t.print(p.out, p.f.output, colours(p.out, p.f.env))
}

func (p *eventsPrinter) printJSON(events []client.Event) error {
	if !p.lines {
		if events == nil {
			events = []client.Event{}
		}
		return printJSON(p.out, events)
	}
	enc := json.NewEncoder(forTerminal(p.out))
	enc.SetEscapeHTML(false)
	for i := range events {
		if err := enc.Encode(&events[i]); err != nil {
			return err
		}
	}
	return nil
}

// follow prints new events until ctx ends.
func (p *eventsPrinter) follow(ctx context.Context, c *client.Client, talk io.Writer) error {
	wait := min(eventsWait, p.f.timeout/2)
	silent := false
	for {
		events, err := c.Events(ctx, p.next, kv.EventsMax, wait)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			silent = false
			if len(events) > 0 && !p.known(events) {
				p.name = nodeNames(ctx, c)
			}
			if err := p.print(events); err != nil {
				return err
			}
			continue
		case !client.IsUnavailable(err):
			return err
		case !silent:
			silent = true
			fmt.Fprintf(talk, "no answer (%s); retrying\n", err)
		}
		if !task.Pause(ctx, eventsPause) {
			return nil
		}
	}
}

// known reports whether the names of all nodes in the events are known.
func (p *eventsPrinter) known(events []client.Event) bool {
	for i := range events {
		if id := events[i].Node; id != "" && p.name(id) == id {
			return false
		}
	}
	return true
}
