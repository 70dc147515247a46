package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func hotCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var q client.HotQuery
	cmd := &cobra.Command{
		Use:   "hot [PREFIX]",
		Short: "List the busiest keys and prefixes",
		Long: `List the busiest keys and prefixes of the last 15 seconds, or those under PREFIX. The rates
are estimated from a sample of requests. A conflict is a false condition, or a request
that met the lock of a transaction. A token sees only the keys that it may read.`,
		Example: "  quorate hot\n  quorate hot --by conflicts\n  quorate hot orders/ --by bytes --limit 3",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !slices.Contains(kv.HotMeasures(), q.By) {
				return usagef("--by %q: want one of %s", q.By, kv.HotMeasures())
			}
			if q.Limit < 1 || q.Limit > kv.HotMax {
				return usagef("--limit: want a number from 1 to %d", kv.HotMax)
			}
			if len(args) > 0 {
				q.Prefix = args[0]
			}
			return f.withClient(func(c *client.Client) error {
				hot, err := c.Hot(cmd.Context(), q)
				if err != nil {
					return err
				}
				noteHotGaps(cmd.ErrOrStderr(), &hot)
				if len(hot.Keys)+len(hot.Prefixes) == 0 && f.output != formatJSON {
					return nil
				}
				return f.show(cmd.OutOrStdout(), hot, hotTable(&hot))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().StringVar((*string)(&q.By), "by", string(kv.HotOperations), "rank by operations, reads, writes, bytes or conflicts")
	cmd.Flags().IntVar(&q.Limit, "limit", kv.HotDefault, "list at most this many keys, and as many prefixes")
	return cmd
}

// noteHotGaps explains what a list lacks.
func noteHotGaps(w io.Writer, hot *client.Hot) {
	for _, m := range hot.Missing {
		fmt.Fprintf(w, "the load of node %s is missing: %s\n", shown(m.Name), shown(m.Why))
	}
	switch {
	case len(hot.Keys) > 0:
	case hot.Total == client.HotRates{}:
		fmt.Fprintf(w, "no requests in the last %s\n", hot.Window)
	default:
		fmt.Fprintf(w, "no key stands out by %s\n", hot.By)
	}
}

func hotTable(hot *client.Hot) table {
	t := table{heading: []string{"KIND", "SHARE", "READS/S", "WRITES/S", "CONFLICTS/S", "BYTES/S", "SHARD", "KEY"}, drop: []string{"SHARD", "BYTES/S"}}
	right := func(s string) cell { return cell{text: s, right: true} }
	rate := func(f float64) cell {
		if f > 0 && f < 10 {
			return right(strconv.FormatFloat(max(f, 0.1), 'f', 1, 64))
		}
		return right(strconv.FormatFloat(f, 'f', 0, 64))
	}
	add := func(kind string, k *client.HotKey) {
		shard := "-"
		if k.Shard != 0 {
			shard = k.Shard.String()
		}
		if k.Truncated {
			kind = "long key"
		}
		t.add(text(kind), right(fmt.Sprintf("%.0f%%", 100*k.Share)), rate(k.ReadsPerSecond), rate(k.WritesPerSecond),
			rate(k.ConflictsPerSecond), right(bytesShown(int64(k.BytesPerSecond))), right(shard), text(shown(k.Key)))
	}
	for i := range hot.Keys {
		add("key", &hot.Keys[i])
	}
	for i := range hot.Prefixes {
		add("prefix", &hot.Prefixes[i])
	}
	return t
}
