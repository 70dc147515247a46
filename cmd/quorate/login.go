package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/textfile"
)

func loginCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var remove bool
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Store a token for a server, to send it with every command",
		Long: `Store a token for each --endpoint, in a file that only you can read. The token is read from
--token-file, QUORATE_TOKEN or standard input, and checked before it is stored.`,
		Example: "  quorate login --endpoint http://db1:7001\n  quorate login < token\n  quorate login --remove",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if remove {
				for _, e := range f.endpoints {
					if err := forget(env, e); err != nil {
						return err
					}
				}
				return nil
			}
			if err := f.askToken(cmd); err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				t, err := c.OwnToken(cmd.Context())
				if err != nil {
					return err
				}
				for _, e := range f.endpoints {
					path, err := store(env, e, f.given)
					if err != nil {
						return err
					}
					fmt.Fprintf(cmd.ErrOrStderr(), "token %s (%s) is stored in %s\n", t.ID, grantsText(t.Grants), path)
				}
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the stored token")
	return cmd
}

// tokenInputMax bounds the input when reading a token.
const tokenInputMax = 1 << 10

// askToken reads the token to store; f then sends it.
func (f *clientFlags) askToken(cmd *cobra.Command) error {
	text, _ := f.env(tokenEnv)
	if f.tokenFile != "" {
		var err error
		if text, err = f.token(); err != nil {
			return err
		}
	}
	if in, ok := cmd.InOrStdin().(*os.File); text == "" && ok && term.IsTerminal(int(in.Fd())) {
		before, err := term.GetState(int(in.Fd()))
		if err != nil {
			return err
		}
		fmt.Fprint(cmd.ErrOrStderr(), "token: ")
		b, err := untilInterrupt(cmd.Context(), "no token was stored", func() ([]byte, error) { return term.ReadPassword(int(in.Fd())) })
		fmt.Fprintln(cmd.ErrOrStderr())
		if err != nil {
			_ = term.Restore(int(in.Fd()), before) // after an interrupt it does not echo
			return err
		}
		text = string(b)
	} else if text == "" {
		line, err := bufio.NewReader(io.LimitReader(cmd.InOrStdin(), tokenInputMax)).ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		text = strings.TrimSuffix(string(textfile.Decode([]byte(line))), "\uFFFD") // UTF-16 has a byte after the LF
	}
	if f.given = strings.TrimSpace(text); f.given == "" {
		return usagef("no token: set --token-file or QUORATE_TOKEN, or write it to standard input")
	}
	return nil
}
