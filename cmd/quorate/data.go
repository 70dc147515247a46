package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/textfile"
	"github.com/quorate-db/quorate/kv"
)

// itemJSON returns an item in the JSON form of the HTTP API.
func itemJSON(item *client.Item) map[string]any {
	out := map[string]any{"version": item.Version.String()}
	jsonBytes(out, "key", []byte(item.Key))
	if item.Value != nil {
		jsonBytes(out, "value", item.Value)
	}
	if item.ContentType != "" {
		out["content_type"] = item.ContentType
	}
	if !item.Expires.IsZero() {
		out["expires"] = item.Expires.UTC().Format(time.RFC3339Nano)
	}
	if item.Revision != 0 {
		out["revision"] = item.Revision
	}
	if item.Lease != 0 {
		out["lease"] = strconv.FormatInt(item.Lease, 10)
	}
	return out
}

const keepExpiryUsage = "leave the expiry of an existing key as it is: --ttl counts from its creation"

// putFlags are the flags of put.
type putFlags struct {
	ttl         time.Duration
	keepExpiry  bool
	lease       leaseFlag
	ifMatch     versionFlag
	ifAbsent    bool
	contentType string
	literal     bool

	idempotencyKey string
}

func putCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var p putFlags
	var k keyFlag
	cmd := &cobra.Command{
		Use:     "put KEY [VALUE|-|@FILE]",
		Aliases: []string{"set"},
		Short:   "Write a key",
		Long: `Write a key and print its new version.

The value is the second argument; without one, or with -, it is read from
standard input; with @FILE it is the file's content.`,
		Example: "  quorate put greeting hello\n  quorate put photo @cat.jpg --content-type image/jpeg\n" +
			"  quorate put session data --ttl 30s\n  quorate put greeting hi --if-match 1846382012833726464",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := k.decode(args[0])
			if err != nil {
				return err
			}
			value, err := p.value(cmd, args[1:])
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				res, err := c.Put(cmd.Context(), key, value, client.PutOptions{
					TTL: p.ttl, IfMatch: kv.Version(p.ifMatch), IfAbsent: p.ifAbsent, ContentType: p.contentType,
					IdempotencyKey: p.idempotencyKey, KeepExpiry: p.keepExpiry, Lease: int64(p.lease),
				})
				if err != nil {
					return err
				}
				return printWritten(cmd.OutOrStdout(), f.output, res.Version.String(), map[string]any{
					"version": res.Version.String(), "created": res.Created, "replayed": res.Replayed,
				})
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	k.addTo(cmd)
	addIdempotencyKey(cmd, &p.idempotencyKey)
	flags := cmd.Flags()
	flags.Var((*spanFlag)(&p.ttl), "ttl", "let the key expire after this time, such as 90s, 12h or 30d")
	flags.BoolVar(&p.keepExpiry, "keep-expiry", false, keepExpiryUsage)
	flags.Var(&p.lease, "lease", "in a keyspace: delete the key when this lease ends")
	flags.Var(&p.ifMatch, "if-match", "write only if this is the key's version")
	flags.BoolVar(&p.ifAbsent, "if-absent", false, "write only if the key does not exist")
	flags.StringVar(&p.contentType, "content-type", "", "media type to store with the value")
	flags.BoolVar(&p.literal, "literal", false, "use VALUE literally, even if it is - or begins with @")
	cmd.MarkFlagsMutuallyExclusive("if-match", "if-absent")
	return cmd
}

func addIdempotencyKey(cmd *cobra.Command, key *string) {
	cmd.Flags().StringVar(key, "idempotency-key", "", "apply this write once, however often it is sent with this key")
}

// value returns the value that an argument refers to: the argument itself, standard input or a
// file.
func (p *putFlags) value(cmd *cobra.Command, args []string) ([]byte, error) {
	switch {
	case len(args) == 0 || (args[0] == "-" && !p.literal):
		return readInput(cmd)
	case strings.HasPrefix(args[0], "@") && !p.literal:
		file, err := os.Open(args[0][1:])
		if err != nil {
			return nil, err
		}
		defer file.Close()
		return readValue(file, args[0][1:])
	default:
		return []byte(args[0]), nil
	}
}

// readInput reads standard input to its end, and prints a hint at a terminal.
func readInput(cmd *cobra.Command) ([]byte, error) {
	in := cmd.InOrStdin()
	if terminal(in) {
		fmt.Fprintln(cmd.ErrOrStderr(), "reading standard input: end it with Ctrl-D on an empty line, or cancel with Ctrl-C")
	}
	return untilInterrupt(cmd.Context(), "nothing was written", func() ([]byte, error) { return readValue(in, "standard input") })
}

// untilInterrupt returns what read returns, or at an interrupt an error with the given words.
// The goroutine that reads then lasts until the process ends.
func untilInterrupt[T any](ctx context.Context, words string, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, exitError{exitFailure, "interrupted; " + words}
	}
}

// readLine reads an answer from a terminal. Without one it is empty.
func readLine(ctx context.Context, in io.Reader, words string) (string, error) {
	return untilInterrupt(ctx, words, func() (string, error) {
		line, _ := bufio.NewReader(in).ReadString('\n')
		return strings.TrimSpace(line), nil
	})
}

// readValue reads at most one byte more than the limit of a value, so that the server reports
// the error.
func readValue(r io.Reader, name string) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, kv.JSONBodyBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return b, nil
}

// printWritten prints the result of a write as one word, or as JSON with all details.
func printWritten(w io.Writer, f format, word string, all map[string]any) error {
	if f == formatJSON {
		return printJSON(w, all)
	}
	_, err := fmt.Fprintln(w, word)
	return err
}

// delFlags are the flags of del.
type delFlags struct {
	ifMatch            versionFlag
	prefix, start, end string
	all, yes, atomic   bool
}

func delCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var d delFlags
	var k keyFlag
	cmd := &cobra.Command{
		Use:     "del [KEY]",
		Aliases: []string{"delete", "rm"},
		Short:   "Delete a key or a range of keys",
		Long: `Delete a key, or with --prefix, --start and --end, or --all a range of keys, and
print how many were deleted. A large range is deleted in steps, and --timeout applies to
each of them. With --atomic, a range of up to 1,000 keys is deleted as a whole or not at all.`,
		Example: "  quorate del greeting\n  quorate del --prefix sessions/\n  quorate del --prefix order/42/ --atomic",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := d.check(cmd, args); err != nil {
				return err
			}
			if err := k.decodeAll(&d.prefix, &d.start, &d.end); err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				res, err := d.run(cmd, c, &k, args)
				if err != nil {
					return err
				}
				return printWritten(cmd.OutOrStdout(), f.output, strconv.Itoa(res.Deleted), map[string]any{"deleted": res.Deleted})
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	k.addTo(cmd)
	flags := cmd.Flags()
	flags.Var(&d.ifMatch, "if-match", "delete only if this is the key's version")
	flags.StringVar(&d.prefix, "prefix", "", "delete all keys that begin with this")
	flags.StringVar(&d.start, "start", "", "delete all keys from this one on")
	flags.StringVar(&d.end, "end", "", "delete all keys before this one")
	flags.BoolVar(&d.all, "all", false, "delete every key of the cluster; asks for confirmation on a terminal")
	flags.BoolVar(&d.yes, "yes", false, "do not ask")
	flags.BoolVar(&d.atomic, "atomic", false, "delete all keys of the range, at most 1,000, or none")
	cmd.MarkFlagsMutuallyExclusive("all", "atomic")
	cmd.MarkFlagsMutuallyExclusive("all", "prefix", "start")
	cmd.MarkFlagsMutuallyExclusive("all", "prefix", "end")
	return cmd
}

func (d *delFlags) check(cmd *cobra.Command, args []string) error {
	ranges := cmd.Flags().Changed("prefix") || cmd.Flags().Changed("start") || cmd.Flags().Changed("end") || d.all
	switch {
	case ranges && len(args) > 0:
		return usagef("want a key or a range, not both")
	case !ranges && len(args) == 0:
		return usagef("want a key, or a range with --prefix, --start, --end or --all")
	case ranges && d.ifMatch != 0:
		return usagef("--if-match requires a key")
	case d.atomic && !ranges:
		return usagef("--atomic requires a range")
	case !d.all && ranges && d.prefix == "" && d.start == "" && d.end == "":
		return usagef("an empty range would delete every key: use --all to do that")
	}
	return nil
}

func (d *delFlags) run(cmd *cobra.Command, c *client.Client, k *keyFlag, args []string) (client.DeleteResult, error) {
	ctx := cmd.Context()
	switch {
	case d.all:
		if err := d.confirm(cmd); err != nil {
			return client.DeleteResult{}, err
		}
		return deleteInSteps(cmd, c, client.Range{})
	case d.atomic:
		return c.DeleteAtomic(ctx, client.Range{Prefix: d.prefix, Start: d.start, End: d.end})
	case d.prefix != "":
		return deleteInSteps(cmd, c, client.Range{Prefix: d.prefix})
	case len(args) == 0:
		return deleteInSteps(cmd, c, client.Range{Start: d.start, End: d.end})
	}
	key, err := k.decode(args[0])
	if err != nil {
		return client.DeleteResult{}, err
	}
	return c.Delete(ctx, key, client.DeleteOptions{IfMatch: kv.Version(d.ifMatch)})
}

// confirm asks the user at a terminal before deleting all keys.
func (d *delFlags) confirm(cmd *cobra.Command) error {
	if d.yes || !terminal(cmd.InOrStdin()) {
		return nil
	}
	endpoint, _ := cmd.Flags().GetStringSlice("endpoint")
	fmt.Fprintf(cmd.ErrOrStderr(), "This deletes every key of the cluster at %s. Type yes to continue: ", strings.Join(endpoint, ", "))
	answer, err := readLine(cmd.Context(), cmd.InOrStdin(), "nothing was deleted")
	if err == nil && answer != "yes" {
		err = exitError{exitFailure, "nothing was deleted"}
	}
	return err
}

func addCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	var o client.AddOptions
	cmd := &cobra.Command{
		Use:     "add KEY [DELTA]",
		Aliases: []string{"incr"},
		Short:   "Add to a counter",
		Long:    "Add DELTA (default 1) to a counter and print the new value. A missing key counts as 0.",
		Example: "  quorate add visits\n  quorate add stock -- -3\n  quorate add requests/ann --ttl 1m --keep-expiry",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := k.decode(args[0])
			if err != nil {
				return err
			}
			delta := int64(1)
			if len(args) == 2 {
				if delta, err = strconv.ParseInt(args[1], 10, 64); err != nil {
					return usagef("delta %q: want a whole number", args[1])
				}
			}
			return f.withClient(func(c *client.Client) error {
				res, err := c.Add(cmd.Context(), key, delta, o)
				if err != nil {
					return err
				}
				return printWritten(cmd.OutOrStdout(), f.output, strconv.FormatInt(res.Value, 10), map[string]any{
					"value": strconv.FormatInt(res.Value, 10), "version": res.Version.String(), "replayed": res.Replayed,
				})
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	k.addTo(cmd)
	addIdempotencyKey(cmd, &o.IdempotencyKey)
	cmd.Flags().Var((*spanFlag)(&o.TTL), "ttl", "let the key expire after this time")
	cmd.Flags().BoolVar(&o.KeepExpiry, "keep-expiry", false, keepExpiryUsage)
	return cmd
}

func touchCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	var ttl time.Duration
	var ifMatch versionFlag
	var idempotencyKey string
	cmd := &cobra.Command{
		Use:   "touch KEY --ttl TIME",
		Short: "Let a key expire later, sooner or never",
		Long: `Let a key expire after a time from now, and print when; with --ttl 0 it never
expires. Its value and version stay as they are.`,
		Example: "  quorate touch session --ttl 1h\n  quorate touch session --ttl 0",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := k.decode(args[0])
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				res, err := c.Touch(cmd.Context(), key, ttl, client.TouchOptions{IfMatch: kv.Version(ifMatch), IdempotencyKey: idempotencyKey})
				if err != nil {
					return err
				}
				fields := map[string]any{"version": res.Version.String(), "replayed": res.Replayed}
				expires := "never"
				if !res.Expires.IsZero() {
					expires = res.Expires.UTC().Format(time.RFC3339Nano)
					fields["expires"] = expires
				}
				return printWritten(cmd.OutOrStdout(), f.output, expires, fields)
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	k.addTo(cmd)
	addIdempotencyKey(cmd, &idempotencyKey)
	flags := cmd.Flags()
	flags.Var((*spanFlag)(&ttl), "ttl", "let the key expire after this time, such as 90s, 12h or 30d; 0 = never")
	flags.Var(&ifMatch, "if-match", "only if this is the key's version")
	_ = cmd.MarkFlagRequired("ttl")
	return cmd
}

func txnCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var idempotencyKey string
	cmd := &cobra.Command{
		Use:   "txn [JSON|-|@FILE]",
		Short: "Apply a transaction",
		Long: `Apply a transaction, given as JSON, in a file or on standard input, and print its
result as JSON. The form is that of POST /v1/txn: if all of "if" hold, "then" is
applied, otherwise "else"; without "else" a false condition ends with exit code 4.`,
		Example: `  quorate txn '{"if":[{"key":"lock","exists":false}],"then":[{"op":"put","key":"lock","value":"me"}]}'
  quorate txn '{"if":[{"key":"stock/7","at_least":1}],"then":[{"op":"add","key":"stock/7","delta":-1}]}'`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := txnBody(cmd, args)
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				res, ran, err := c.TxnJSON(cmd.Context(), body, idempotencyKey)
				if client.CodeOf(err) == kv.CodeInvalid {
					return usageError{err}
				}
				if err != nil {
					return err
				}
				return printJSON(cmd.OutOrStdout(), txnJSON(ran, &res))
			})
		},
	}
	f.addTo(cmd, env, formatJSON)
	addIdempotencyKey(cmd, &idempotencyKey)
	return cmd
}

func txnBody(cmd *cobra.Command, args []string) ([]byte, error) {
	if len(args) == 1 && args[0] != "-" && !strings.HasPrefix(args[0], "@") && !strings.HasPrefix(strings.TrimLeft(args[0], "\ufeff \t\r\n"), "{") {
		return nil, usagef("%q is no transaction: want JSON; name a file with @FILE", args[0])
	}
	var p putFlags
	body, err := p.value(cmd, args)
	return textfile.Decode(body), err
}

// txnJSON returns a transaction's result in the JSON form of the HTTP API.
func txnJSON(ran []client.OpKind, res *client.TxnResult) map[string]any {
	results := make([]map[string]any, len(ran))
	for i, kind := range ran {
		r := map[string]any{}
		switch kind {
		case client.OpPut:
			r["created"] = res.Results[i].Created
		case client.OpDelete:
			r["deleted"] = res.Results[i].Deleted
		case client.OpAdd:
			r["value"] = strconv.FormatInt(res.Results[i].Number, 10)
		case client.OpGet, client.OpTouch:
			if item := res.Results[i].Item; item != nil {
				r = itemJSON(item)
			}
			r["found"] = res.Results[i].Item != nil
		}
		results[i] = r
	}
	out := map[string]any{"succeeded": res.Succeeded, "results": results, "replayed": res.Replayed}
	if res.Version != 0 {
		out["version"] = res.Version.String()
	}
	return out
}
