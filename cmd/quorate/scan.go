package main

import (
	"encoding/json"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// scanFlags are the flags of scan.
type scanFlags struct {
	clientFlags
	readFlags
	key keyFlag
	rng client.Range
}

// valueShownMax is how much of a value a table shows.
const valueShownMax = 60

func scanCommand(env lookupEnv) *cobra.Command {
	var f scanFlags
	cmd := &cobra.Command{
		Use:     "scan [PREFIX]",
		Aliases: []string{"list", "ls"}, SuggestFor: []string{"keys", "find", "search"},
		Short: "List keys in order",
		Long: `List the keys that begin with PREFIX, or those of a range, in order, over all shards.
With --limit 0, the list is one consistent state. With --at 5m, it shows the keys as they were five
minutes ago, if the setting history reaches that far (10 minutes by default).

A table shows the beginning of each value. -o plain prints key, tab, value, and
-o json one object a line. Data that is not printable text is quoted or in base64.
To save keys in a file, use 'quorate export': it has no limit, and 'quorate import' reads it.`,
		Example: "  quorate scan users/\n  quorate scan --start a --end b --limit 0 --keys-only -o plain\n  quorate scan --at 5m",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if len(args) > 0 {
				if f.rng.Prefix != "" || f.rng.Start != "" || f.rng.End != "" {
					return usagef("PREFIX cannot be combined with --prefix, --start or --end")
				}
				f.rng.Prefix = args[0]
			}
			if f.rng.Read, err = f.options(); err != nil {
				return err
			}
			if f.rng.Limit < 0 {
				return usagef("--limit %d: want 0 or more", f.rng.Limit)
			}
			if err := f.key.decodeAll(&f.rng.Prefix, &f.rng.Start, &f.rng.End); err != nil {
				return err
			}
			f.rng.Snapshot = f.rng.Limit == 0 && f.rng.Read.Consistency != kv.Stale
			return f.withClient(func(c *client.Client) error { return f.run(cmd, c) })
		},
	}
	f.clientFlags.addTo(cmd, env, formatTable)
	f.readFlags.addTo(cmd)
	f.key.addTo(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.rng.Prefix, "prefix", "", "same as PREFIX")
	flags.StringVar(&f.rng.Start, "start", "", "first key")
	flags.StringVar(&f.rng.End, "end", "", "stop before this key")
	flags.IntVar(&f.rng.Limit, "limit", 100, "maximum number of keys; 0 = all")
	flags.IntVar(&f.rng.PageItems, "page-items", 0, "keys per request (default: the server's)")
	flags.BoolVar(&f.rng.Reverse, "reverse", false, "in descending order")
	flags.BoolVar(&f.rng.KeysOnly, "keys-only", false, "do not fetch values")
	cmd.MarkFlagsMutuallyExclusive("prefix", "start")
	cmd.MarkFlagsMutuallyExclusive("prefix", "end")
	return cmd
}

// run prints items as they arrive; a table is printed at the end.
func (f *scanFlags) run(cmd *cobra.Command, c *client.Client) error {
	out := cmd.OutOrStdout()
	limit, n := f.rng.Limit, 0
	if limit > 0 {
		f.rng.Limit++ // one more item shows whether the range has more
	}
	t := table{heading: []string{"KEY", "VERSION", "VALUE"}}
	if f.rng.KeysOnly {
		t.heading = t.heading[:2]
	}
	for item, err := range c.Scan(cmd.Context(), f.rng) {
		if err != nil {
			return err
		}
		if n++; limit > 0 && n > limit {
			fmt.Fprintf(cmd.ErrOrStderr(), "there are more than %d keys; use --limit 0 to see all, or 'quorate export' to save them\n", limit)
			break
		}
		if f.output == formatTable {
			t.add(f.row(&item)...)
			continue
		}
		if err := f.line(out, &item); err != nil {
			return err
		}
	}
	if f.output == formatTable {
		return t.print(out, formatTable, colours(out, f.env))
	}
	return nil
}

func (f *scanFlags) row(item *client.Item) []cell {
	cells := []cell{text(shown(item.Key)), text(item.Version.String())}
	if f.rng.KeysOnly {
		return cells
	}
	value := item.Value
	if len(value) <= valueShownMax {
		return append(cells, text(shown(string(value))))
	}
	cut := value[:valueShownMax]
	for i := 0; i < utf8.UTFMax && !utf8.Valid(cut); i++ {
		cut = cut[:len(cut)-1] // not in the middle of a character
	}
	if !utf8.Valid(cut) {
		cut = value[:valueShownMax]
	}
	return append(cells, text(shown(string(cut))+fmt.Sprintf("… (%s)", bytesShown(int64(len(value))))))
}

func (f *scanFlags) line(w io.Writer, item *client.Item) error {
	if f.output == formatJSON {
		return json.NewEncoder(forTerminal(w)).Encode(itemJSON(item))
	}
	line := shown(item.Key)
	if !f.rng.KeysOnly {
		line += "\t" + shown(string(item.Value))
	}
	_, err := fmt.Fprintln(w, line)
	return err
}
