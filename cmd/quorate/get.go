package main

import (
	"bytes"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
)

func getCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var r readFlags
	var k keyFlag
	var fallback string
	cmd := &cobra.Command{
		Use:   "get KEY",
		Short: "Print the value of a key",
		Long: `Print the value of a key. A file or pipe gets it byte for byte. On a terminal, control characters
and direction marks are escaped. With -o json, print its metadata too.`,
		Example: "  quorate get greeting\n  quorate get greeting -o json\n  quorate get --stale greeting",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := k.decode(args[0])
			if err != nil {
				return err
			}
			o, err := r.options()
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				item, err := c.Get(cmd.Context(), key, o)
				if client.IsNotFound(err) && cmd.Flags().Changed("default") {
					item, err = client.Item{Key: key, Value: []byte(fallback)}, nil
				}
				if err != nil {
					return err
				}
				return printValue(cmd.OutOrStdout(), f.output, item)
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	r.addTo(cmd)
	k.addTo(cmd)
	cmd.Flags().StringVar(&fallback, "default", "", "print this value if the key does not exist, and exit with 0")
	return cmd
}

func printValue(w io.Writer, f format, item client.Item) error {
	if f == formatJSON {
		return printJSON(w, itemJSON(&item))
	}
	_, err := forTerminal(w).Write(item.Value)
	if err == nil && terminal(w) && !bytes.HasSuffix(item.Value, []byte("\n")) {
		_, err = fmt.Fprintln(w) // otherwise the shell's prompt hides the end
	}
	return err
}
