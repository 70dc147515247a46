package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func tokenCommand(env lookupEnv) *cobra.Command {
	cmd := &cobra.Command{
		Use: "token", SuggestFor: []string{"user", "users", "auth"},
		Short: "Create, list and revoke tokens",
		Long: `Create, list and revoke tokens, for a cluster whose nodes run with --auth. This requires a
token with the admin role; 'quorate login' stores one.

The roles are reader, writer and admin; each includes the ones before it. A grant applies
to the keys that begin with a prefix, or to all keys; admin applies to the whole cluster.
A deny grant denies its role and those that include it, and overrides other grants.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(tokenCreateCommand(env), tokenListCommand(env), tokenRevokeCommand(env))
	return cmd
}

// grantFlags define the grants of a token.
type grantFlags struct {
	role     string
	prefixes []string
	deny     bool
	more     []string
	keys     keyFlag
}

// grants returns the grants in the order of the command line, that of --role first.
func (g *grantFlags) grants() ([]client.Grant, error) {
	var out []client.Grant
	switch {
	case g.role == "" && len(g.more) == 0:
		return nil, usagef("the token needs a role: set --role or --grant")
	case g.role == "" && (len(g.prefixes) > 0 || g.deny):
		return nil, usagef("--prefix and --deny require --role")
	case g.role != "" && len(g.prefixes) == 0:
		g.prefixes = []string{""}
	}
	for _, p := range g.prefixes {
		prefix, err := g.keys.decode(p)
		if err != nil {
			return nil, err
		}
		out = append(out, client.Grant{Role: kv.TokenRole(g.role), Prefix: prefix, Deny: g.deny})
	}
	for _, text := range g.more {
		grant, err := g.parse(text)
		if err != nil {
			return nil, err
		}
		out = append(out, grant)
	}
	for _, grant := range out {
		switch grant.Role {
		case kv.RoleReader, kv.RoleWriter:
		case kv.RoleAdmin:
			if grant.Prefix != "" {
				return nil, usagef("the role admin applies to the whole cluster and takes no prefix")
			}
		default:
			return nil, usagef("role %q: want reader, writer or admin", grant.Role)
		}
	}
	return out, nil
}

// parse reads "[deny] ROLE [PREFIX]".
func (g *grantFlags) parse(text string) (client.Grant, error) {
	rest, deny := strings.CutPrefix(text, "deny ")
	role, prefix, _ := strings.Cut(rest, " ")
	decoded, err := g.keys.decode(prefix)
	return client.Grant{Role: kv.TokenRole(role), Prefix: decoded, Deny: deny}, err
}

func tokenCreateCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var g grantFlags
	var order client.TokenOrder
	var ttl time.Duration
	var out tokenOut
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a token and print it once",
		Example: `  quorate token create --role reader --prefix app/ --name app --ttl 30d
  quorate token create --role writer --prefix app/ --prefix shared/
  quorate token create --grant 'writer app/' --grant 'deny reader app/secret/'
  quorate token create --role reader --deny --name prometheus --out token   # metrics, and no keys`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if order.Grants, err = g.grants(); err != nil {
				return err
			}
			order.TTL = client.Duration(ttl)
			if kept, err := out.ready(cmd.ErrOrStderr()); kept || err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				t, err := c.CreateToken(cmd.Context(), order)
				if err != nil {
					return err
				}
				if out.path != "" {
					return out.write(cmd.ErrOrStderr(), t)
				}
				if f.output == formatJSON {
					return printJSON(cmd.OutOrStdout(), t)
				}
				fmt.Fprintf(cmd.ErrOrStderr(), "token %s; this is the only time that it is shown:\n", t.ID)
				_, err = fmt.Fprintln(cmd.OutOrStdout(), t.Secret)
				return err
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	g.keys.addTo(cmd)
	flags := cmd.Flags()
	flags.StringVar(&g.role, "role", "", "reader, writer or admin")
	flags.StringArrayVar(&g.prefixes, "prefix", nil, "with --role: only keys with this prefix; may be repeated")
	flags.BoolVar(&g.deny, "deny", false, "with --role: deny instead of allow")
	flags.StringArrayVar(&g.more, "grant", nil, "'[deny] ROLE [PREFIX]', quoted as one argument; may be repeated")
	flags.StringVar(&order.Name, "name", "", "what the token is for; shown in lists and in the audit log")
	flags.Var((*spanFlag)(&ttl), "ttl", "how long the token is valid, such as 30d; 0 = until it is revoked")
	flags.StringVar(&out.path, "out", "", "write the token to this new file, with mode 0600, instead of printing it")
	flags.BoolVar(&out.keep, "keep", false, "with --out: if the file exists, keep it and create no token")
	flags.Float64Var(&order.Rate, "rate", 0, "limit of requests per second at each node; 0 = no limit")
	return cmd
}

func tokenListCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List all tokens, without their secrets",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				all, err := c.Tokens(cmd.Context())
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), all, tokensTable(all))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func tokensTable(tokens []client.Token) table {
	t := table{heading: []string{"ID", "NAME", "GRANTS", "CREATED", "EXPIRES", "RATE"}, drop: []string{"RATE", "CREATED"}}
	for i := range tokens {
		k := &tokens[i]
		expires, limit := "never", "-"
		if !k.Expires.IsZero() {
			expires = k.Expires.UTC().Format(time.RFC3339)
		}
		if k.Rate > 0 {
			limit = fmt.Sprintf("%g/s", k.Rate)
		}
		t.add(text(k.ID), text(shown(k.Name)), text(grantsText(k.Grants)), text(k.Created.UTC().Format(time.RFC3339)), text(expires), text(limit))
	}
	return t
}

func whoamiCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "whoami",
		Short: "Show which token is sent, and what it allows",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				t, err := c.OwnToken(cmd.Context())
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), t, tokensTable([]client.Token{t}))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func grantsText(grants []client.Grant) string {
	words := make([]string, len(grants))
	for i, g := range grants {
		words[i] = string(g.Role)
		if g.Deny {
			words[i] = "deny " + words[i]
		}
		if g.Prefix != "" {
			words[i] += " " + shown(g.Prefix)
		}
	}
	return strings.Join(words, ", ")
}

func tokenRevokeCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke a token",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !kv.ValidTokenID(args[0]) { // do not print the argument: it may be a whole token
				return usagef("want a token's id, 16 hexadecimal digits ('quorate token list')")
			}
			return f.withClient(func(c *client.Client) error {
				t, err := c.RevokeToken(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				if f.output == formatJSON {
					return printJSON(cmd.OutOrStdout(), t)
				}
				fmt.Fprintf(cmd.ErrOrStderr(), "token %s (%s) is revoked\n", t.ID, t.Name)
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	return cmd
}
