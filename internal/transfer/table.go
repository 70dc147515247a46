package transfer

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorate-db/quorate/kv"
)

// table turns the rows of a table into records.
type table struct {
	options *Options
	notes   *notes
	header  *header
	names   []string // of the columns; "" if the header has none
	named   int      // the number of columns up to the last with a name
	spaced  bool     // a space follows each delimiter of the header

	keys []int // the columns of the key's template
	// The other columns; -1 if there is none. Without one for values, rows become JSON objects.
	value, contentType, expires, ttl int
}

// readTable reads CSV or TSV.
func readTable(open func() io.Reader, o *Options, n *notes, yield func(*record) error) error {
	h, err := findHeader(open(), o, n)
	if err != nil {
		return err
	}
	t, err := newTable(h, o, n)
	if err != nil {
		return err
	}
	text := open()
	if _, err := io.CopyN(io.Discard, text, int64(h.offset)); err != nil {
		return err
	}
	rows := rowReader{in: newInput(text, h.nextLine), delimiter: h.delimiter, quoting: o.Quoting, lineEnd: h.lineEnd}
	var r row
	totals := 0 // the line of the latest row, if it looks like totals
	for {
		err := rows.read(&r)
		switch {
		case rows.in.err != nil:
			return rows.in.err
		case err == io.EOF:
			if totals != 0 {
				n.add(totals, "the last row looks like totals, and is imported like the others")
			}
			return nil
		case err != nil:
			return err
		case r.empty():
			continue
		case r.line == h.nextLine && h.line != 0 && !o.Verbatim && r.underlines():
			n.add(r.line, "the dashes below the header are skipped; --verbatim imports them")
			continue
		}
		rec, err := t.record(&r)
		if err != nil {
			return err
		}
		if totals = 0; o.picksKey() && totalsKey.MatchString(strings.TrimSpace(r.cells[t.keys[0]].text)) {
			totals = r.line
		}
		if err := yield(&rec); err != nil {
			return err
		}
	}
}

var (
	totalsKey = regexp.MustCompile(`^(?i:(grand )?totals?|sum):?$|^\(\d+ rows?( affected)?\)$`)
	dashes    = regexp.MustCompile(`^ *(:?--+:?|:-+:?|-:)? *$`)
	// escapeInCell is how databases write a tab, a line break, a backslash or NULL.
	escapeInCell = regexp.MustCompile(`\\[tnr\\]|^\\N$`)
)

// underlines reports whether a row is the line that Markdown and some databases draw below a header.
func (r *row) underlines() bool {
	return !slices.ContainsFunc(r.cells, func(c cell) bool { return c.quoted || !dashes.MatchString(c.text) })
}

func newTable(h *header, o *Options, n *notes) (*table, error) {
	t := &table{options: o, notes: n, header: h, spaced: len(h.cells) > 1, value: -1, contentType: -1, expires: -1, ttl: -1}
	for i, c := range h.cells {
		name := strings.TrimSpace(c.text)
		if plain := unprotect(name); !o.Verbatim && plain != name && utf8.ValidString(plain) {
			name = plain
			n.add(h.line, apostropheRemoved)
		}
		t.names = append(t.names, name)
		if !c.blank() {
			t.named = i + 1
			t.spaced = t.spaced && (i == 0 || !c.quoted && c.text[0] == ' ')
		}
	}
	if t.spaced = t.spaced && t.named > 1 && !o.Verbatim; t.spaced && !o.Trim {
		n.add(0, "a space follows each delimiter of the header, so it is removed in the rows too; --verbatim keeps it")
	}
	if h.missing(o) != "" {
		return nil, fmt.Errorf("--columns must name the columns for keys and values: %s", strings.Join(o.columns(), ","))
	}
	for _, name := range o.key.names {
		t.keys = append(t.keys, h.column(name))
	}
	if value := o.valueName(); value != "" {
		t.value = h.column(value)
	}
	if !o.picksKey() && o.Value == "" {
		t.contentType, t.expires, t.ttl = h.column("content_type"), h.column("expires"), h.column("ttl")
	}
	return t, t.checkNames(max(h.line, 1))
}

// checkNames refuses a name that could mean two columns, and notes the columns that are left out.
func (t *table) checkNames(line int) error {
	used := append([]int{t.value, t.contentType, t.expires, t.ttl}, t.keys...)
	first := map[string]int{}
	for i, name := range t.names {
		if name == "" {
			continue
		}
		other, twice := first[name]
		first[name] = i
		// In a whole row, names that differ in case are two members. The key must then be named exactly.
		if t.value >= 0 || !twice && slices.ContainsFunc(t.options.key.names, func(key string) bool { return sameName(key, name) && !slices.Contains(t.names, key) }) {
			at := slices.IndexFunc(used, func(u int) bool { return u >= 0 && u != i && sameName(t.names[u], name) })
			if twice = at >= 0 && !slices.Contains(used, i); twice {
				other = used[at]
			}
		}
		switch {
		case twice:
			return errorAt(line, "columns %d and %d are both named %s: rename one", min(other, i)+1, max(other, i)+1, quoted(name))
		case t.value >= 0 && t.options.Value == "" && !slices.Contains(used, i):
			t.notes.addNamed(0, "the column "+quoted(name)+" is left out; with --key, whole rows become JSON objects")
		}
	}
	return nil
}

// checkRow returns an error unless a row has the header's cells, and notes what it may be instead.
func (t *table) checkRow(r *row) error {
	hint := ""
	if t.options.Quoting == "" && slices.ContainsFunc(r.cells, func(c cell) bool { return c.quoted }) {
		hint = "; " + keepQuotes
	}
	if len(r.cells) < t.named {
		return errorAt(r.line, "the row has %d of the header's %d cells, and begins with %s: complete it or remove it%s", len(r.cells), t.named, quoted(r.cells[0].text), hint)
	}
	for i := t.named; i < len(r.cells); i++ {
		if !r.cells[i].blank() {
			return errorAt(r.line, "the cell %s is in column %d, but the header has %d: put a text that contains the delimiter in quotes, or name the column%s",
				quoted(r.cells[i].text), i+1, t.named, hint)
		}
	}
	if t.notes == nil { // Check has seen the row
		return nil
	}
	if t.options.Quoting == "" && r.hidesRows(t.header.delimiter, t.named, max(len(t.names), len(r.cells))) {
		if t.header.delimiter == '\t' && !r.allQuoted() && !t.header.allQuoted() {
			return errorAt(r.line, "a quote joins this line and the next ones, which may also be rows of their own: use --quoting none if quotes are text, or --quoting quotes")
		}
		t.notes.add(r.line, "a cell in quotes goes on over lines that look like rows; "+keepQuotes)
	}
	if slices.EqualFunc(r.cells[:t.named], t.names[:t.named], func(c cell, name string) bool { return strings.EqualFold(strings.TrimSpace(c.text), name) }) {
		t.notes.add(r.line, "the row repeats the header, and is imported like the others")
	}
	if first := r.cells[0]; !first.quoted && (strings.HasPrefix(first.text, "#") || strings.HasPrefix(first.text, "//")) {
		t.notes.add(r.line, "the row begins like a comment, and is imported like the others")
	}
	return nil
}

func (t *table) record(r *row) (rec record, err error) {
	if err := t.checkRow(r); err != nil {
		return rec, err
	}
	rec.line = r.line
	rec.key, err = t.options.key.key(func(i int) (string, error) {
		if text := t.text(r, t.keys[i]); text != "" {
			return text, nil
		}
		return "", errorAt(r.line, "the column %s is empty: every row needs a key", quoted(t.names[t.keys[i]]))
	})
	if err != nil {
		return rec, err
	}
	if t.value < 0 {
		rec.value, rec.contentType = t.object(r), jsonType
		return rec, nil
	}
	rec.value = []byte(t.text(r, t.value))
	setting := func(column int) string {
		if column < 0 {
			return ""
		}
		return strings.TrimSpace(r.cells[column].text)
	}
	rec.contentType = setting(t.contentType)
	return rec, rec.setExpiry(setting(t.expires), setting(t.ttl))
}

// text returns what a cell stands for.
func (t *table) text(r *row, column int) string {
	c := r.cells[column]
	t.noteCell(r.line, c)
	if t.options.Verbatim {
		return c.text
	}
	if t.spaced && column > 0 && !c.quoted {
		c.text = strings.TrimPrefix(c.text, " ")
	}
	switch trimmed := strings.TrimSpace(c.text); {
	case trimmed == c.text:
	case t.options.Trim:
		c.text = trimmed
	case c.quoted:
	case slices.Contains(t.keys, column):
		t.notes.add(r.line, "spaces around the key are removed; quotes keep them")
		c.text = trimmed
	default:
		t.notes.add(r.line, "spaces around a value are kept; --trim removes them")
	}
	if text := unprotect(c.text); text != c.text && (t.value >= 0 || utf8.ValidString(text)) { // JSON cannot hold other bytes
		t.notes.add(r.line, apostropheRemoved)
		return text
	}
	return c.text
}

const apostropheRemoved = "an apostrophe before a formula or base64: is read as the mark that an export adds; --verbatim keeps it"

// noteCell notes what other programs write to mean something else.
func (t *table) noteCell(line int, c cell) {
	if t.notes == nil {
		return
	}
	if c.newLineEnds {
		t.notes.add(line, "line breaks inside a cell are stored as LF")
	}
	switch tabs := t.header.delimiter == '\t'; {
	case t.options.Quoting != "":
	case c.quoted && (tabs || t.header.delimiter == '|') && !t.header.allQuoted(), c.padded && !t.spaced:
		t.notes.add(line, "quotes around a cell are removed; "+keepQuotes)
	case c.quoted:
	case strings.HasPrefix(c.text, `="`) && strings.HasSuffix(c.text, `"`):
		t.notes.add(line, `a cell such as ="007" is stored as it is written, not as a spreadsheet shows it`)
	case (tabs || c.text == `\N`) && strings.Contains(c.text, `\`) && escapeInCell.MatchString(c.text):
		t.notes.add(line, `backslashes are kept; --quoting backslash reads \t, \n, \\ and \N as databases write them`)
	}
}

// object returns a row as a JSON object of strings.
func (t *table) object(r *row) []byte {
	b := append(make([]byte, 0, 32*t.named), '{')
	for i, name := range t.names[:t.named] {
		if name == "" {
			if r.cells[i].blank() {
				continue
			}
			name = fmt.Sprint("column ", i+1)
			t.notes.addNamed(0, "a column without a name is stored as "+quoted(name))
		}
		if len(b) > 1 {
			b = append(b, ',')
		}
		b = appendString(append(appendString(b, name), ':'), t.text(r, i))
	}
	return append(b, '}')
}

// setExpiry sets when a record expires. Both texts may be empty.
func (r *record) setExpiry(expires, ttl string) (err error) {
	if expires != "" && ttl != "" {
		return errorAt(r.line, "both expires and ttl are set: remove one")
	}
	if expires != "" {
		if r.expires, err = time.Parse(time.RFC3339, expires); err != nil {
			return errorAt(r.line, "expires is %s: want a time with its zone, such as 2030-01-31T12:00:00Z", quoted(expires))
		}
	}
	if ttl != "" {
		if r.ttl, err = kv.ParseDuration(ttl); err != nil || r.ttl < 0 || r.ttl > 0 && r.ttl < time.Millisecond {
			return errorAt(r.line, "ttl is %s: want a duration with its unit, such as 90s, 12h or 30d", quoted(ttl))
		}
	}
	return nil
}
