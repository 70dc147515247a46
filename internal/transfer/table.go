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
	names   []string // of the columns; "" if the header has none
	named   int      // the number of columns up to the last with a name
	spaced  bool     // a space follows each delimiter of the header

	// The columns; -1 if there is none. Without one for values, rows become JSON objects.
	key, value, contentType, expires, ttl int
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
	rows := rowReader{in: newInput(text, h.nextLine), delimiter: h.delimiter, lineEnd: h.lineEnd}
	var r row
	var last record
	for {
		err := rows.read(&r)
		switch {
		case rows.in.err != nil:
			return rows.in.err
		case err == io.EOF:
			if t.value < 0 && totalsKey.MatchString(last.key) {
				n.add(last.line, "the last row looks like totals, and is imported like the others")
			}
			return nil
		case err != nil:
			return err
		case r.empty():
			continue
		}
		if last, err = t.record(&r); err != nil {
			return err
		}
		rec := last
		if err := yield(&rec); err != nil {
			return err
		}
	}
}

var totalsKey = regexp.MustCompile(`^(?i:(grand )?totals?|sum):?$`)

func newTable(h *header, o *Options, n *notes) (*table, error) {
	t := &table{options: o, notes: n, spaced: len(h.cells) > 1, value: -1, contentType: -1, expires: -1, ttl: -1}
	for i, c := range h.cells {
		t.names = append(t.names, strings.TrimSpace(c.text))
		if !c.blank() {
			t.named = i + 1
			t.spaced = t.spaced && (i == 0 || !c.quoted && c.text[0] == ' ')
		}
	}
	t.spaced = t.spaced && t.named > 1
	key, value := o.columns()
	t.key = h.column(key)
	if value != "" {
		t.value = h.column(value)
	}
	if t.key < 0 || value != "" && t.value < 0 {
		return nil, fmt.Errorf("--columns must name the columns for keys and values: %s", strings.Trim(key+","+value, ","))
	}
	if o.Key == "" && o.Value == "" {
		t.contentType, t.expires, t.ttl = h.column("content_type"), h.column("expires"), h.column("ttl")
	}
	return t, t.checkNames(max(h.line, 1))
}

// checkNames refuses a name that could mean two columns, and notes the columns that are left out.
func (t *table) checkNames(line int) error {
	used := []int{t.key, t.value, t.contentType, t.expires, t.ttl}
	first := map[string]int{}
	for i, name := range t.names {
		if name == "" {
			continue
		}
		other, twice := first[name]
		first[name] = i
		if t.value >= 0 {
			at := slices.IndexFunc(used, func(u int) bool { return u >= 0 && u != i && sameName(t.names[u], name) })
			if twice = at >= 0 && !slices.Contains(used, i); twice {
				other = used[at]
			}
		}
		switch {
		case twice:
			return errorAt(line, "columns %d and %d are both named %s: rename one", min(other, i)+1, max(other, i)+1, quoted(name))
		case t.value >= 0 && t.options.Value == "" && !slices.Contains(used, i):
			t.notes.add(0, "the column "+quoted(name)+" is left out; with --key, whole rows become JSON objects")
		}
	}
	return nil
}

func (t *table) record(r *row) (record, error) {
	rec := record{line: r.line}
	if len(r.cells) < t.named {
		return rec, errorAt(r.line, "the row has %d of the header's %d cells, and begins with %s: complete it or remove it", len(r.cells), t.named, quoted(r.cells[0].text))
	}
	for i := t.named; i < len(r.cells); i++ {
		if !r.cells[i].blank() {
			return rec, errorAt(r.line, "the cell %s is in column %d, but the header has %d: put a text that contains the delimiter in quotes, or name the column",
				quoted(r.cells[i].text), i+1, t.named)
		}
	}
	if rec.key = t.text(r, t.key); rec.key == "" {
		return rec, errorAt(r.line, "the column %s is empty: every row needs a key", quoted(t.names[t.key]))
	}
	if rec.key == t.names[t.key] && t.named > 1 && slices.EqualFunc(r.cells[:t.named], t.names[:t.named], func(c cell, name string) bool { return c.text == name }) {
		t.notes.add(r.line, "the row repeats the header, and is imported like the others")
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
	case column == t.key:
		t.notes.add(r.line, "spaces around the key are removed; quotes keep them")
		c.text = trimmed
	default:
		t.notes.add(r.line, "spaces around a value are kept; --trim removes them")
	}
	if text := unprotect(c.text); t.value >= 0 || utf8.ValidString(text) { // JSON cannot hold other bytes
		return text
	}
	return c.text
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
			t.notes.add(0, "a column without a name is stored as "+quoted(name))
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
