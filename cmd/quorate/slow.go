package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func slowCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var q auditFlags
	cmd := &cobra.Command{
		Use:   "slow [ID]",
		Short: "List slow requests, and why they were slow",
		Long: `List the latest slow requests of all nodes, oldest first, each with the phase that took
longest. With the id of a request or of a trace, print all of its phases.

The setting slow_threshold says what is slow. A token sees only keys that it may read.
Nodes that do not respond are named on standard error.`,
		Example: "  quorate slow\n  quorate slow --since 10m --node db2\n  quorate slow 3f2a9c01d4e5b6a7\n  quorate config set slow_threshold=20ms",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if q.last < 1 || q.last > kv.SlowMax {
				return usagef("--last: want 1 to %d", kv.SlowMax)
			}
			since, err := q.from(time.Now())
			if err != nil {
				return err
			}
			query := client.SlowQuery{Limit: q.last, Since: since, Node: q.node, ID: strings.Join(args, "")}
			if len(args) > 0 && query.ID == "" {
				return usagef("the id is empty")
			}
			return f.withClient(func(c *client.Client) error {
				list, err := c.Slow(cmd.Context(), query)
				if err != nil {
					return err
				}
				for _, m := range list.Missing {
					fmt.Fprintf(cmd.ErrOrStderr(), "the requests of node %s are missing: %s\n", shown(cmp.Or(m.Name, m.Node)), shown(m.Why))
				}
				return f.showSlow(cmd, &list, query.ID)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	flags := cmd.Flags()
	flags.IntVar(&q.last, "last", kv.SlowDefault, "show at most this many, the newest")
	flags.StringVar(&q.since, "since", "", "only requests since a time like 2026-11-29T15:04:05Z, or a duration ago like 1h")
	flags.StringVar(&q.node, "node", "", "only requests that this node received, by name or id")
	return cmd
}

// showSlow prints a list of requests, or the phases of those that were asked for by an id.
func (f *clientFlags) showSlow(cmd *cobra.Command, list *client.SlowRequests, id string) error {
	w := cmd.OutOrStdout()
	slices.Reverse(list.Requests)
	switch {
	case len(list.Requests) == 0 && id != "":
		return &client.Error{Code: kv.CodeNotFound, Detail: fmt.Sprintf("no node keeps a slow request with the id %q", id)}
	case f.output != formatTable:
		return f.show(w, list.Requests, slowTable(list.Requests))
	case len(list.Requests) == 0 && list.Threshold == 0:
		_, err := fmt.Fprintln(w, "slow requests are not recorded; 'quorate config set slow_threshold=100ms' turns that on")
		return err
	case len(list.Requests) == 0:
		_, err := fmt.Fprintf(w, "no slow requests; slow_threshold is %s\n", list.Threshold)
		return err
	case id != "":
		for i := range list.Requests {
			printSlowRequest(w, &list.Requests[i])
		}
		return nil
	}
	if err := f.show(w, nil, slowTable(list.Requests)); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s\n", mainCause(list.Requests))
	return err
}

// slowKey returns the key of a request in a form that is safe to print.
func slowKey(r *client.SlowRequest) string {
	if r.Key != nil {
		return shown(*r.Key)
	}
	return shown(string(r.KeyB64))
}

func slowTable(requests []client.SlowRequest) table {
	t := table{
		heading: []string{"TIME", "ID", "TOOK", "OP", "KEY", "TOKEN", "SHARD", "NODE", "SERVED BY", "ERROR", "PHASE", "CAUSE"},
		drop:    []string{"CAUSE", "NODE", "ERROR", "TOKEN", "SERVED BY", "ID"},
	}
	for i := range requests {
		r := &requests[i]
		shard := cell{text: "-", right: true}
		if r.Shard != 0 {
			shard = number(uint64(r.Shard))
		}
		word := func(choices ...string) cell { return text(cmp.Or(shown(cmp.Or(choices...)), "-")) }
		t.add(text(r.Time.Local().Format(time.TimeOnly)), word(r.ID), cell{text: millisShown(r.DurationMs), right: true},
			word(r.Op), text(cmp.Or(slowKey(r), "-")), word(r.TokenName, r.Token), shard, word(r.NodeName, r.Node),
			word(r.ServedByName, r.ServedBy), word(r.Code), word(r.Phase), word(r.Cause))
	}
	return t
}

// mainCause names the phase that was the longest of the most requests.
func mainCause(requests []client.SlowRequest) string {
	counts, main := map[string]int{}, &requests[0]
	for i := range requests {
		r := &requests[i]
		if counts[r.Phase]++; counts[r.Phase] >= counts[main.Phase] {
			main = r
		}
	}
	return fmt.Sprintf("main cause, in %d of %d: %s (%s)", counts[main.Phase], len(requests), shown(main.Cause), shown(main.Phase))
}

func printSlowRequest(w io.Writer, r *client.SlowRequest) {
	what := strings.TrimSpace(shown(r.Op) + " " + slowKey(r))
	fmt.Fprintf(w, "request %s (%s) took %s at node %s", shown(r.ID), what, millisShown(r.DurationMs), shown(cmp.Or(r.NodeName, r.Node)))
	if r.Shard != 0 {
		fmt.Fprintf(w, ", shard %s on node %s", r.Shard, shown(cmp.Or(r.ServedByName, r.ServedBy)))
	}
	if r.Code != "" {
		fmt.Fprintf(w, ", and failed: %s", shown(r.Code))
	}
	fmt.Fprintln(w)
	printPhases(w, r.Phases, r.DurationMs)
}

// printPhases prints phases with their shares of a total, the longest first.
func printPhases(w io.Writer, phases []client.Phase, totalMs float64) {
	slices.SortStableFunc(phases, func(a, b client.Phase) int { return cmp.Compare(b.DurationMs, a.DurationMs) })
	for _, p := range phases {
		if p.DurationMs > 0 {
			fmt.Fprintf(w, "%10s %3.0f%%  %-10s  %s\n", millisShown(p.DurationMs), 100*p.DurationMs/totalMs, shown(p.Name), shown(p.Description))
		}
	}
}

// millisShown formats milliseconds for people.
func millisShown(ms float64) string {
	switch {
	case ms >= 1000:
		return strconv.FormatFloat(ms/1000, 'f', 2, 64) + " s"
	case ms >= 10:
		return strconv.FormatFloat(ms, 'f', 0, 64) + " ms"
	}
	return strconv.FormatFloat(ms, 'f', 2, 64) + " ms"
}

// withExplain gives a command the flag --explain, and returns the command.
func withExplain(cmd *cobra.Command) *cobra.Command {
	explain := cmd.Flags().Bool("explain", false, "print on standard error where the request's time went")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*explain {
			return run(cmd, args)
		}
		var attempts []client.Explanation // the command makes one call at a time
		cmd.SetContext(client.WithExplain(cmd.Context(), func(e client.Explanation) { attempts = append(attempts, e) }))
		err := run(cmd, args)
		for i := range attempts {
			printExplanation(cmd.ErrOrStderr(), &attempts[i])
		}
		return err
	}
	return cmd
}

func printExplanation(w io.Writer, e *client.Explanation) {
	total := float64(e.Took.Microseconds()) / 1000
	switch {
	case e.Status == 0:
		fmt.Fprintf(w, "an attempt at %s had no response after %s\n", e.Endpoint, millisShown(total))
		return
	case len(e.Phases) == 0:
		fmt.Fprintf(w, "%s responded with status %d after %s, without its phases\n", e.Endpoint, e.Status, millisShown(total))
		return
	}
	fmt.Fprintf(w, "request %s took %s at %s", shown(e.RequestID), millisShown(total), e.Endpoint)
	if e.Shard != 0 {
		fmt.Fprintf(w, ", shard %s", e.Shard)
	}
	fmt.Fprintln(w)
	outside := total
	for _, p := range e.Phases {
		outside -= p.DurationMs
	}
	printPhases(w, append(e.Phases, client.Phase{Name: "client", DurationMs: outside, Description: "connecting, and the network to the node and back"}), total)
}
