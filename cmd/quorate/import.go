package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/internal/transfer"
	"github.com/quorate-db/quorate/kv"
)

// importFlags are the flags of import.
type importFlags struct {
	clientFlags
	key      keyFlag
	options  transfer.Options
	existing bulk.Existing
	dryRun   bool
}

func importCommand(env lookupEnv) *cobra.Command {
	var f importFlags
	cmd := &cobra.Command{
		Use:        "import [FILE|-]",
		SuggestFor: []string{"load"},
		Short:      "Write the keys of a file",
		Long: `Write the keys of a file, or of standard input. The whole file is checked first: if it has a
mistake, nothing is written. Format, encoding and delimiter are detected. Where a file can be
read in two ways, it is refused, or a note says which way was chosen.

  jsonl       {"key": …, "value": …} for each key, as 'quorate export' writes it
  csv, tsv    a table with the columns key and value. Cells stay text: 007 is not 7
  json        one object whose members are the keys
  env         lines of NAME=value
  properties  Java's .properties
  consul      the output of 'consul kv export'
  etcd        the output of 'etcdctl get -w json'

With --key or --key-template, any table or list of JSON objects is accepted, and each row or
object becomes a JSON value. A nested member is named by its path, such as user.id.

Nothing is written if the cluster has a key of the file already. --existing keep writes only
keys that do not exist, which continues an interrupted import. --existing replace also
overwrites the others. Keys that the file does not have always stay.`,
		Example: "  quorate import keys.jsonl\n  quorate import customers.csv --key id --prefix customers/ --dry-run\n" +
			"  quorate import shop.json --records data.users --key-template 'users/{address.country}/{id}'\n" +
			"  quorate import .env --prefix config/shop/ --existing replace\n  consul kv export | quorate import -",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.validate(); err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error { return f.run(cmd, c, args) })
		},
	}
	f.addTo(cmd, env, formatTable)
	f.key.addTo(cmd)
	o, flags := &f.options, cmd.Flags()
	addFileFormat(cmd, &o.Format, "format of the file (default: detected)")
	flags.StringVar(&o.Encoding, "encoding", "", "character encoding, such as windows-1251 (default: UTF-8, UTF-16 or Windows-1252, detected)")
	flags.StringVar(&o.Key, "key", "", "column or JSON member that holds the keys; whole rows become the values")
	flags.StringVar(&o.KeyTemplate, "key-template", "", "like --key, for keys made of several columns or members, such as '{country}/{id}'")
	flags.StringVar(&o.Records, "records", "", "JSON member that holds the records, such as users or data.items")
	flags.StringVar(&o.Value, "value", "", "column or JSON member that holds the values")
	flags.StringSliceVar(&o.Columns, "columns", nil, "names for the columns of a table without a header, such as key,value")
	flags.Var((*delimiterFlag)(&o.Delimiter), "delimiter", "delimiter of a table (default: detected)")
	flags.BoolVar(&o.Trim, "trim", false, "remove spaces around all cells")
	flags.BoolVar(&o.Verbatim, "verbatim", false, "keep spaces and apostrophes in cells, backslashes in env and properties, and # in env")
	flags.StringVar((*string)(&o.Quoting), "quoting", "", "how a table or .env file encloses values: quotes, none, or backslash for escapes in a table (default: quotes)")
	flags.BoolVar(&o.EmptyValues, "empty-values", false, "accept a listing of etcd or Consul without values, and store empty ones")
	flags.StringVar(&o.Prefix, "prefix", "", "put this before every key")
	flags.StringVar(&o.Only, "only", "", "import only the file's keys that begin with this")
	flags.StringVar((*string)(&o.Duplicates), "duplicates", "", "which value counts if the file repeats a key: first or last (default: import nothing if they differ)")
	flags.StringVar((*string)(&f.existing), "existing", "", "what to do with keys that exist: keep or replace (default: import nothing if there are any)")
	flags.BoolVar(&f.dryRun, "dry-run", false, "check the file, the token and the quotas, and count, but write nothing")
	cmd.MarkFlagsMutuallyExclusive("trim", "verbatim")
	cmd.MarkFlagsMutuallyExclusive("key", "key-template")
	_ = cmd.RegisterFlagCompletionFunc("quoting", cobra.FixedCompletions([]string{"quotes", "none", "backslash"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("existing", cobra.FixedCompletions([]string{"keep", "replace"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("duplicates", cobra.FixedCompletions([]string{"first", "last"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func (f *importFlags) validate() error {
	if e := f.existing; e != bulk.Refuse && e != bulk.Keep && e != bulk.Replace {
		return usagef("--existing %q: want keep or replace", e)
	}
	if d := f.options.Duplicates; d != "" && d != transfer.First && d != transfer.Last {
		return usagef("--duplicates %q: want first or last", d)
	}
	if q := f.options.Quoting; q != "" && q != transfer.Quotes && q != transfer.NoQuoting && q != transfer.Backslashes {
		return usagef("--quoting %q: want quotes, none or backslash", q)
	}
	return f.key.decodeAll(&f.options.Prefix, &f.options.Only)
}

func (f *importFlags) run(cmd *cobra.Command, c *client.Client, args []string) error {
	ctx, talk := cmd.Context(), cmd.ErrOrStderr()
	source, err := openSource(cmd, args)
	if err != nil {
		return err
	}
	defer source.Close()
	var checked, done bulk.Progress
	stop := showCount(talk, "checking", &checked)
	file, err := transfer.Check(ctx, source, f.options, &checked)
	stop()
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		return fmt.Errorf("nothing was written: %w", err)
	}
	for _, note := range file.Notes {
		fmt.Fprintln(talk, "note:", note)
	}
	step, what, heading := file.Import, "importing", "IMPORTED"
	if f.dryRun {
		fmt.Fprintf(talk, "dry run: the file is valid %s; nothing is written\n", file.Format)
		step, what, heading = file.DryRun, "comparing", "TO IMPORT"
	}
	stop = showKeys(talk, what, &done)
	got, err := step(ctx, c, f.existing, &done)
	stop()
	if err != nil {
		return f.explain(cmd, err, got)
	}
	if got.QuotaUnknown {
		fmt.Fprintln(talk, "note: if the keys are in a keyspace that the token may not read as a whole, its quota was not checked")
	}
	t := table{heading: []string{heading, "KEPT", "EXPIRED", "DUPLICATES"}}
	t.add(number(got.Written), number(got.Kept), number(got.Expired), number(got.Duplicates))
	return f.show(cmd.OutOrStdout(), got, t)
}

// explain adds the next step to the error of an import.
func (f *importFlags) explain(cmd *cobra.Command, err error, got transfer.Imported) error {
	if errors.Is(err, transfer.ErrKeysExist) {
		return fmt.Errorf("%w\nnothing was written: --existing keep imports only the other keys, and continues an interrupted import; --existing replace overwrites them", err)
	}
	interrupted := cmd.Context().Err() != nil
	unknown := interrupted || client.OutcomeOf(err) == kv.OutcomeUnknown
	if interrupted {
		err = errors.New("interrupted")
	}
	if f.dryRun || got.Written == 0 && !unknown {
		return err
	}
	next := "run the same command with --existing keep"
	if f.existing != bulk.Refuse {
		next = "run the same command again"
	}
	return fmt.Errorf("%w\nthe import is incomplete (keys known to be written: %d); to continue, %s", err, got.Written, next)
}

// openSource opens the file that the arguments name, or copies standard input.
func openSource(cmd *cobra.Command, args []string) (*transfer.Source, error) {
	if len(args) == 0 && terminal(cmd.InOrStdin()) {
		return nil, usagef("no file: name one, or pipe it to standard input")
	}
	return untilInterrupt(cmd.Context(), "nothing was written", func() (*transfer.Source, error) {
		if len(args) == 0 || args[0] == "-" {
			return transfer.Spool("standard input", cmd.InOrStdin())
		}
		source, err := transfer.Open(args[0])
		if path, ok := strings.CutPrefix(args[0], "@"); ok && errors.Is(err, os.ErrNotExist) { // as for put and txn
			return transfer.Open(path)
		}
		return source, err
	})
}

// showCount is showKeys for an unknown total.
func showCount(w io.Writer, what string, p *bulk.Progress) (stop func()) {
	if !terminal(w) {
		return func() {}
	}
	bar := progressbar.NewOptions64(-1, progressbar.OptionSetWriter(w), progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(), progressbar.OptionSetSpinnerChangeInterval(0), progressbar.OptionClearOnFinish())
	return drawing(func() { _ = bar.Set64(p.Done.Load()) }, func() { _ = bar.Finish() })
}

// fileFormatFlag is the format of an import or export.
type fileFormatFlag transfer.Format

func addFileFormat(cmd *cobra.Command, f *transfer.Format, usage string) {
	cmd.Flags().Var((*fileFormatFlag)(f), "format", usage)
	_ = cmd.RegisterFlagCompletionFunc("format", cobra.FixedCompletions(transfer.Formats, cobra.ShellCompDirectiveNoFileComp))
}

// String implements pflag.Value.
func (f *fileFormatFlag) String() string { return string(*f) }

// Set checks the value.
func (f *fileFormatFlag) Set(s string) error {
	parsed, err := transfer.ParseFormat(s)
	*f = fileFormatFlag(parsed)
	return err
}

// Type names the flag's values in help texts.
func (f *fileFormatFlag) Type() string { return "format" }

// delimiterFlag is the character between the cells of a table, 0 if not given.
type delimiterFlag byte

// String implements pflag.Value.
func (d *delimiterFlag) String() string { return strings.Trim(string(rune(*d)), "\x00") }

// Set reads a character, or a name of the tab.
func (d *delimiterFlag) Set(s string) error {
	if s == "tab" || s == `\t` {
		s = "\t"
	}
	if len(s) != 1 || !strings.Contains(",;\t|:^~ ", s) {
		return errors.New("want one of , ; | : ^ ~, a space, or tab")
	}
	*d = delimiterFlag(s[0])
	return nil
}

// Type names the flag's values in help texts.
func (d *delimiterFlag) Type() string { return "character" }
