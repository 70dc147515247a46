package main

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func watchCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	var w client.Watch
	var since versionFlag
	var keys []string
	cmd := &cobra.Command{
		Use:        "watch [PREFIX...] [--key KEY]",
		SuggestFor: []string{"subscribe", "tail", "follow"},
		Short:      "Print changes of keys as they happen",
		Long: `Print each change of the keys that begin with a PREFIX, once and in order, over all shards, until
interrupted. If a node fails or is cut off, the watch continues at another one of --endpoint. While
none of them can serve it, a note on standard error says so.

-o json prints one object a line, with versions. Pass the latest version that came without "more"
or "initial" to --since to continue there, and the "cluster" of a mark to --cluster.`,
		Example: "  quorate watch users/ --initial\n  quorate watch --key config\n  quorate watch users/ --since 1846382012833726464 -o json",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			for _, arg := range args {
				prefix, err := k.decode(arg)
				if err != nil {
					return err
				}
				w.Prefixes = append(w.Prefixes, prefix)
			}
			for _, arg := range keys {
				key, err := k.decode(arg)
				if err != nil {
					return err
				}
				w.Keys = append(w.Keys, key)
			}
			w.Since = kv.Version(since)
			return f.withClient(func(c *client.Client) error {
				notes := watchNotes{w: cmd.ErrOrStderr(), begun: w.Since != 0}
				for e, err := range c.Watch(cmd.Context(), w) {
					if err == nil {
						notes.note(&e)
						err = printWatched(cmd.OutOrStdout(), f.output, &e, w.KeysOnly)
					}
					if err != nil && cmd.Context().Err() == nil {
						return err
					}
				}
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	k.addTo(cmd)
	cmd.Flags().StringArrayVar(&keys, "key", nil, "watch this key alone; can be repeated")
	cmd.Flags().Var(&since, "since", "begin with the changes above this version")
	cmd.Flags().StringVar(&w.Cluster, "cluster", "", "id of the cluster that --since is from; another cluster treats it as expired")
	cmd.Flags().BoolVar(&w.Initial, "initial", false, "begin with the keys that exist")
	cmd.Flags().BoolVar(&w.DeletesOnly, "deletes-only", false, "leave out all changes but deletions")
	cmd.Flags().BoolVar(&w.KeysOnly, "keys-only", false, "do not fetch values")
	return cmd
}

// watchNotes reports what the plain output of a watch has no lines for.
type watchNotes struct {
	w       io.Writer
	begun   bool // the reader has a copy of the keys
	waiting bool
}

func (n *watchNotes) note(e *client.WatchEvent) {
	switch waiting := e.Waiting != ""; {
	case e.Type == client.EventSnapshot && n.begun:
		fmt.Fprintln(n.w, "changes were lost: discard your copy; all keys that exist follow")
	case waiting && !n.waiting:
		fmt.Fprintf(n.w, "the watch is not current: it waits for %s\n", shown(e.Waiting))
	case !waiting && n.waiting:
		fmt.Fprintln(n.w, "the watch continues")
	}
	n.begun, n.waiting = true, e.Waiting != ""
}

func printWatched(w io.Writer, f format, e *client.WatchEvent, keysOnly bool) error {
	if f == formatJSON {
		return json.NewEncoder(forTerminal(w)).Encode(watchedJSON(e, keysOnly))
	}
	line := string(e.Type) + "\t" + shown(e.Key)
	switch {
	case e.Type != client.EventPut && e.Type != client.EventDelete:
		return nil
	case e.Type == client.EventPut && !keysOnly:
		line += "\t" + shown(string(e.Value))
	}
	_, err := fmt.Fprintln(w, line)
	return err
}

// watchedJSON returns an event in the JSON form of the HTTP API.
func watchedJSON(e *client.WatchEvent, keysOnly bool) map[string]any {
	out := itemJSON(&e.Item)
	out["type"] = e.Type
	if e.Type != client.EventPut && e.Type != client.EventDelete {
		delete(out, "key")
	}
	if e.Version == 0 {
		delete(out, "version")
	}
	if e.Type != client.EventPut || keysOnly {
		delete(out, "value")
	}
	if e.Previous != 0 {
		out["previous"] = e.Previous.String()
	}
	if e.More {
		out["more"] = true
	}
	if e.Initial {
		out["initial"] = true
	}
	if e.Cluster != "" && (e.Type == client.EventMark || e.Type == client.EventSynced) {
		out["cluster"] = e.Cluster
	}
	if e.Waiting != "" {
		out["waiting"] = e.Waiting
	}
	return out
}
