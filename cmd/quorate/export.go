package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/internal/transfer"
	"github.com/quorate-db/quorate/kv"
)

// exportFlags are the flags of export.
type exportFlags struct {
	clientFlags
	key      keyFlag
	options  transfer.ExportOptions
	at       pastFlag
	file     string
	dryRun   bool
	misnamed string // a note if the file's name suggests another format
}

func exportCommand(env lookupEnv) *cobra.Command {
	var f exportFlags
	cmd := &cobra.Command{
		Use:        "export [PREFIX]",
		SuggestFor: []string{"dump", "save"},
		Short:      "Write keys to a file",
		Long: `Write all keys, or those that begin with PREFIX, as they were at one moment. They go to standard
output, or with --file to a file that appears when it is complete.

The formats are those of 'quorate import': jsonl, csv, tsv, json, env, properties, consul and
etcd. Only jsonl keeps content types and expiry. A file gets the format of its name; a name
such as keys.xlsx is refused.

csv and tsv have the columns key and value. With --table, each value must be a JSON object,
and its members are the columns: this returns a table that was imported with --key. A cell
that a spreadsheet would evaluate gets an apostrophe, which an import removes.

Old versions are read, so the export must end within the setting history.`,
		Example: "  quorate export --file keys.jsonl\n  quorate export customers/ --file customers.csv --table --bom\n" +
			"  quorate export config/shop/ --strip-prefix --format env",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.validate(args); err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error { return f.run(cmd, c) })
		},
	}
	f.addTo(cmd, env, formatTable)
	f.key.addTo(cmd)
	o, flags := &f.options, cmd.Flags()
	output := flags.Lookup("output")
	output.Value, output.Usage = summaryFormat{&f.output}, "format of the summary that --file and --dry-run print"
	addFileFormat(cmd, &o.Format, "format to write (default: by the name of --file, otherwise jsonl)")
	flags.StringVarP(&f.file, "file", "f", "", "file to create or replace")
	flags.StringVar(&o.Prefix, "prefix", "", "same as PREFIX")
	flags.BoolVar(&o.StripPrefix, "strip-prefix", false, "write the keys without PREFIX")
	flags.Var(&f.at, "at", "export the data as of this version or time, or of a time ago, such as 5m")
	flags.Var((*delimiterFlag)(&o.Delimiter), "delimiter", "delimiter of a table, such as ';' for a spreadsheet that expects it")
	flags.BoolVar(&o.Table, "table", false, "write a column for each member of the values, which are JSON objects")
	flags.StringVar(&o.KeyColumn, "key-column", "", "with --table: add a first column of this name for the keys")
	flags.BoolVar(&o.BOM, "bom", false, "begin a table with a byte-order mark, which Excel needs to read UTF-8")
	flags.BoolVar(&o.Verbatim, "verbatim", false, "put no apostrophe before formulas; not for spreadsheets")
	flags.BoolVar(&f.dryRun, "dry-run", false, "check that the format can hold the keys and count them, but write nothing")
	return cmd
}

// summaryFormat is -o for export, where it is easily taken for the file or its format.
type summaryFormat struct{ *format }

// Set checks the value.
func (s summaryFormat) Set(value string) error {
	if err := s.format.Set(value); err != nil {
		return fmt.Errorf("%w; --file names the file, and --format its format", err)
	}
	return nil
}

func (f *exportFlags) validate(args []string) error {
	o := &f.options
	if len(args) > 0 {
		if o.Prefix != "" {
			return usagef("PREFIX cannot be combined with --prefix")
		}
		o.Prefix = args[0]
	}
	if f.file == "-" {
		f.file = ""
	}
	if o.Table && o.Format == "" && f.file == "" {
		o.Format = transfer.CSV
	}
	var err error
	if o.Format, f.misnamed, err = transfer.ExportFormat(f.file, o.Format); err != nil {
		return usagef("--file %s: %v", f.file, err)
	}
	o.At = kv.Version(f.at.versionFlag)
	switch cells := o.Format == transfer.CSV || o.Format == transfer.TSV; {
	case !cells && (o.Delimiter != 0 || o.BOM || o.Verbatim):
		return usagef("--delimiter, --bom and --verbatim require --format csv or tsv")
	case !cells && o.Table:
		return usagef("--table requires --format csv or tsv")
	case !o.Table && o.KeyColumn != "":
		return usagef("--key-column requires --table")
	}
	return f.key.decodeAll(&o.Prefix)
}

func (f *exportFlags) run(cmd *cobra.Command, c *client.Client) error {
	talk := cmd.ErrOrStderr()
	var got transfer.Exported
	export := func(w io.Writer) (err error) {
		var p bulk.Progress
		if !terminal(w) {
			defer showKeys(talk, "exporting", &p)()
		}
		got, err = transfer.Export(cmd.Context(), c, w, f.options, &p)
		if err != nil && cmd.Context().Err() != nil {
			err = errors.New("interrupted")
		}
		return err
	}
	if err := f.write(cmd, export); err != nil {
		if got.Keys > 0 && !f.dryRun && f.file == "" {
			err = fmt.Errorf("%w\nthe output is incomplete", err)
		}
		return err
	}
	if prefix := f.options.Prefix; got.Keys == 0 && prefix != "" {
		fmt.Fprintf(talk, "note: no key begins with %q\n", prefix)
		if transfer.FormatOf(prefix) != "" {
			fmt.Fprintln(talk, "note: the argument is a prefix of keys; --file names a file")
		}
	}
	if f.misnamed != "" {
		got.Notes = append(got.Notes, f.misnamed)
	}
	if got.Objects > 0 && got.Objects == got.Keys {
		got.Notes = append(got.Notes, "each value is a JSON object in one cell; --table writes a column for each member")
	}
	for _, note := range got.Notes {
		fmt.Fprintln(talk, "note:", note)
	}
	if got.Reduced > 0 {
		fmt.Fprintf(talk, "note: the format %s leaves out content types and expiry (keys affected: %d); jsonl keeps them\n", f.options.Format, got.Reduced)
	}
	if f.file == "" && !f.dryRun {
		return nil
	}
	t := table{heading: []string{"KEYS", "DATA", "VERSION"}}
	t.add(number(got.Keys), cell{text: bytesShown(got.Bytes), right: true}, text(got.Version.String()))
	return f.show(cmd.OutOrStdout(), map[string]any{"keys": got.Keys, "bytes": got.Bytes, "version": got.Version.String()}, t)
}

// write calls export with the destination.
func (f *exportFlags) write(cmd *cobra.Command, export func(io.Writer) error) error {
	switch {
	case f.dryRun:
		return export(io.Discard)
	case f.file == "":
		return export(forTerminal(cmd.OutOrStdout()))
	}
	if info, err := os.Stat(f.file); err == nil && !info.Mode().IsRegular() { // a pipe or device must not be replaced
		file, err := os.OpenFile(f.file, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(export(forTerminal(file)), file.Close())
	}
	path, err := filepath.EvalSymlinks(f.file)
	if err != nil {
		path = f.file
	}
	if err := atomicfile.Stream(path, export); err != nil {
		return fmt.Errorf("%w\n%s was not written", err, f.file)
	}
	return nil
}
