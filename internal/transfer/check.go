package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// Duplicates says which of the records with the same key counts.
type Duplicates string

// The choices. By default, a file is refused if such records differ, except that the last line of
// a .env or .properties file counts, as in the programs that read them.
const (
	First Duplicates = "first"
	Last  Duplicates = "last"
)

// Quoting says how a file marks delimiters and line breaks inside a value.
type Quoting string

// The choices. By default there are quotes, and a table with tabs is refused if its rows depend on that.
const (
	Quotes      Quoting = "quotes"
	NoQuoting   Quoting = "none"
	Backslashes Quoting = "backslash" // \t, \n and \\, as databases write tables
)

// Options describes how to read a file. The zero value detects all that it can.
type Options struct {
	Format   Format
	Encoding string

	// Key and Value name the columns of a table, or the members of JSON objects. With only Key,
	// whole rows or objects are the values.
	Key, Value  string
	KeyTemplate string // instead of Key: text with such names in braces
	Records     string // the path of the member that holds the records of a JSON document
	EmptyValues bool   // a listing of another store may lack values

	Columns   []string // of a table without a header
	Delimiter byte     // of a table
	Trim      bool     // remove spaces around cells
	Verbatim  bool     // keep all spaces and apostrophes in cells, and backslashes and # in other values
	Quoting   Quoting

	Only       string // the prefix of the file's keys that are imported
	Prefix     string // is put before each key
	Duplicates Duplicates

	key     template // of Key or KeyTemplate
	guessed bool     // only the content suggests the format Env
}

// picksKey reports whether the user has said where the keys are.
func (o *Options) picksKey() bool { return o.Key != "" || o.KeyTemplate != "" }

// valueName returns the name of the column or member for values, "" if whole rows are stored.
func (o *Options) valueName() string {
	if o.picksKey() {
		return o.Value
	}
	return cmp.Or(o.Value, "value")
}

// columns returns the names of the columns that a table must have.
func (o *Options) columns() []string {
	if value := o.valueName(); value != "" {
		return append(slices.Clone(o.key.names), value)
	}
	return o.key.names
}

// fit returns an error for an option that the format would ignore.
func (o *Options) fit() error {
	switch table := o.Format.isTable(); {
	case o.Records != "" && !o.Format.isJSON():
		return fmt.Errorf("--records is for JSON, but the format is %s", o.Format)
	case o.EmptyValues && o.Format != Consul && o.Format != Etcd:
		return fmt.Errorf("--empty-values is for listings of Consul and etcd, but the format is %s", o.Format)
	case table:
	case o.Quoting != "" && (o.Format != Env || o.Quoting == Backslashes):
		return fmt.Errorf("--quoting %s does not apply to the format %s", o.Quoting, o.Format)
	case len(o.Columns) > 0 || o.Delimiter != 0 || o.Trim:
		return fmt.Errorf("--columns, --delimiter and --trim are for tables, but the format is %s", o.Format)
	case o.Format != JSONLines && (o.picksKey() || o.Value != ""):
		return fmt.Errorf("--key, --key-template and --value are for tables and lists of JSON objects, but the format is %s", o.Format)
	}
	return nil
}

// File is a file without mistakes, ready to be written to a cluster.
type File struct {
	Format     Format
	Keys       int64    // to import, including those that have expired
	Duplicates int64    // records that are left out because another has their key
	Notes      []string // what the user should know about the way the file is read

	source    *Source
	charset   charset
	options   Options
	skip      indexSet // the duplicates
	low, high string   // the smallest and the largest key
}

// Check reads a whole file and returns its first mistake, with the line. It counts records in p.Done.
func Check(ctx context.Context, s *Source, o Options, p *bulk.Progress) (*File, error) {
	f := &File{source: s, options: o}
	var n notes
	if err := cmp.Or(f.check(ctx, &n, p), s.unchanged()); err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	f.Notes = n.list()
	return f, nil
}

// settle finds the encoding and the format, and completes the options.
func (f *File) settle(ctx context.Context, n *notes) (err error) {
	o := &f.options
	if o.key = nameTemplate(cmp.Or(o.Key, "key")); o.KeyTemplate != "" {
		if o.key, err = parseTemplate(o.KeyTemplate); err != nil {
			return err
		}
	}
	if f.charset, err = charsetOf(ctx, f.source, o.Encoding, n); err != nil {
		return err
	}
	if in := newInput(f.text(ctx), 1); (jsonReader{in}).ahead() == end {
		// An export of no keys is empty in these formats. In the others, something has failed.
		if format := cmp.Or(o.Format, FormatOf(f.source.name)); format != JSONLines && format != Env && format != Properties {
			return cmp.Or(in.err, errors.New("the file is empty; if it is an export of no keys, use --format jsonl"))
		}
		n.add(0, "the file is empty")
	}
	if o.Format == "" {
		if o.Format, err = detect(func() io.Reader { return f.text(ctx) }, f.source.name, o, n); err != nil {
			return err
		}
	}
	if o.Format == JSON && o.Records != "" { // the member's own shape decides
		o.Format = JSONLines
	}
	if f.Format = o.Format; o.Format == Env || o.Format == Properties {
		o.Duplicates = cmp.Or(o.Duplicates, Last)
	}
	return o.fit()
}

func (f *File) check(ctx context.Context, n *notes, p *bulk.Progress) error {
	if err := f.settle(ctx, n); err != nil {
		return err
	}
	o := &f.options
	encoded := encodedValues{plain: o.Format == Consul || o.Format == Etcd}
	sorter := newKeySorter(runDigests)
	defer sorter.close()
	err := f.read(ctx, n, func(index int64, r *record) error {
		if f.Keys++; index == 0 || r.key < f.low {
			f.low = r.key
		}
		f.high = max(f.high, r.key)
		p.Done.Add(1)
		encoded.add(r.value)
		if strings.ContainsAny(r.key, invisible) {
			n.add(r.line, "the key has an invisible character, such as a byte-order mark, which is kept")
		}
		return sorter.add(index, r)
	})
	if err != nil {
		return err
	}
	encoded.note(n)
	if f.Keys == 0 && o.Only != "" {
		n.add(0, "no key of the file begins with "+quoted(o.Only))
	}
	return f.findDuplicates(ctx, sorter, n)
}

// invisible are the characters that get into keys when files are joined, or text is copied from a page
// or a terminal.
const invisible = byteOrderMark + "\u200b\u200e\u200f\u2060\u00ad\x1b"

func (f *File) text(ctx context.Context) io.Reader { return f.charset.text(f.source.bytes(ctx)) }

// read calls visit for the records to import, with the keys that they get in the cluster.
func (f *File) read(ctx context.Context, n *notes, visit func(index int64, r *record) error) error {
	o, index := &f.options, int64(-1)
	yield := func(r *record) error {
		if !strings.HasPrefix(r.key, o.Only) {
			return nil
		}
		if n != nil && o.Prefix != "" && strings.HasPrefix(r.key, o.Prefix) {
			n.add(r.line, "the key begins with "+quoted(o.Prefix)+" already, and --prefix adds that again; --only selects keys")
		}
		if r.key == "" {
			n.add(r.line, "the key is empty, so the prefix alone is the key")
		}
		r.key = o.Prefix + r.key
		if err := r.check(); err != nil {
			return err
		}
		if index++; f.skip.has(index) {
			return nil
		}
		return visit(index, r)
	}
	switch o.Format {
	case CSV, TSV:
		return readTable(func() io.Reader { return f.text(ctx) }, o, n, yield)
	case Env:
		return envReader{newInput(f.text(ctx), 1), o, n}.read(yield)
	case Properties:
		return readProperties(newInput(f.text(ctx), 1), o, n, yield)
	}
	return readJSON(newInput(f.text(ctx), 1), o, n, yield)
}

// check returns an error if a cluster would refuse the record.
func (r *record) check() error {
	switch {
	case r.key == "":
		return errorAt(r.line, "the key is empty")
	case len(r.key) > kv.KeyBytesMax:
		return errorAt(r.line, "the key %s has %d bytes; the limit is %d", quoted(r.key), len(r.key), kv.KeyBytesMax)
	case len(r.value) > kv.ValueBytesMax:
		return errorAt(r.line, "the value of %s has %d bytes; the limit is %d", quoted(r.key), len(r.value), kv.ValueBytesMax)
	case len(r.contentType) > kv.ContentTypeBytesMax || strings.ContainsFunc(r.contentType, func(c rune) bool { return c < ' ' || c > '~' }):
		return errorAt(r.line, "the content type is %s: want printable ASCII of at most %d bytes", quoted(r.contentType), kv.ContentTypeBytesMax)
	case r.ttl > kv.TTLMax || !r.expires.IsZero() && time.Until(r.expires) > kv.TTLMax:
		return errorAt(r.line, "the key %s expires in more than 100 years: leave the time out for a key that never expires", quoted(r.key))
	}
	return nil
}

// findDuplicates decides which records are left out, so that no key is written twice.
func (f *File) findDuplicates(ctx context.Context, sorter *keySorter, n *notes) error {
	var skip indexSet
	var conflict [2]int64 // the first records that have the same key and differ
	err := sorter.repeats(func(earlier, later digest) {
		if !earlier.sameContent(later) && (conflict[1] == 0 || later.index() < conflict[1]) {
			conflict = [2]int64{earlier.index(), later.index()}
		}
		if f.Duplicates++; f.options.Duplicates == Last {
			skip.add(earlier.index())
		} else {
			skip.add(later.index())
		}
	})
	if err != nil {
		return err
	}
	if conflict[1] != 0 {
		var mistake *lineError
		if err := f.describe(ctx, conflict); !errors.As(err, &mistake) {
			return cmp.Or(err, f.source.unchanged())
		}
		if f.options.Duplicates == "" {
			return fmt.Errorf("%w: remove one, or choose with --duplicates first or --duplicates last", mistake)
		}
		n.add(mistake.line, mistake.text+"; the "+string(f.options.Duplicates)+" value of each key is imported")
	}
	f.skip, f.Keys = skip, f.Keys-f.Duplicates
	return nil
}

// describe returns the error for two records with the same key. Digests have neither key nor line,
// so it reads the file again.
func (f *File) describe(ctx context.Context, conflict [2]int64) error {
	line := 0
	return f.read(ctx, nil, func(index int64, r *record) error {
		switch index {
		case conflict[0]:
			line = r.line
		case conflict[1]:
			return errorAt(r.line, "the key %s has another value in line %d", quoted(r.key), line)
		}
		return nil
	})
}
