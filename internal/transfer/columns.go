package transfer

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/quorate-db/quorate/client"
)

// columns turns values that are JSON objects into the rows of a table. It must see all of them before
// the first is written.
type columns struct {
	names []string
	// inKey has the columns whose cell is a part of the key in every row.
	inKey map[string]bool
	key   string // the name of a first column with the keys; "" = none
	typed bool   // a member is not a string
}

// rowOf returns the members of a value.
func rowOf(item *client.Item) (*fields, error) {
	j := jsonReader{newInput(strings.NewReader(string(item.Value)), 1)}
	row, err := j.fields()
	if err != nil || j.ahead() != end || !utf8.Valid(item.Value) {
		return nil, fmt.Errorf("the value of %s is not a JSON object, so it is no row of a table: use a longer prefix, or leave out --table", quoted(item.Key))
	}
	return row, nil
}

// add adds the members of a value. A new column follows the member before it.
func (c *columns) add(item *client.Item) error {
	row, err := rowOf(item)
	if err != nil {
		return err
	}
	inKey, at := map[string]bool{}, 0
	for i, name := range row.names {
		text, err := row.values[i].text()
		if _, twice := inKey[name]; err != nil || twice {
			return fmt.Errorf("the member %s of %s is there twice or is not text, so it fits no cell: leave out --table", quoted(name), quoted(item.Key))
		}
		text = strings.TrimSpace(text)
		inKey[name] = text != "" && strings.Contains(item.Key, text) && (c.inKey == nil || c.inKey[name])
		c.typed = c.typed || !row.values[i].isString()
		if at < len(c.names) && c.names[at] == name {
			at++
		} else if at = slices.Index(c.names, name) + 1; at == 0 {
			if i > 0 {
				at = slices.Index(c.names, row.names[i-1]) + 1
			}
			c.names, at = slices.Insert(c.names, at, name), at+1
		}
	}
	if c.inKey = inKey; len(c.names) > fieldsMax {
		return fmt.Errorf("the values have more than %d different members, which are too many columns: leave out --table", fieldsMax)
	}
	return nil
}

// finish decides whether the keys get a column, and returns notes.
func (c *columns) finish(keyColumn string) (notes []string, err error) {
	known := c.inKey == nil
	for _, in := range c.inKey {
		known = known || in
	}
	if c.key = keyColumn; keyColumn == "" && !known {
		c.key, notes = "key", append(notes, `no member is a part of every key, so the keys are in the column "key"`)
	}
	if c.key != "" && slices.Contains(c.names, c.key) {
		return nil, fmt.Errorf("the values have a member %s: choose another name for the column of keys with --key-column", quoted(c.key))
	}
	if c.typed {
		notes = append(notes, "members that are not strings are written as JSON, and an import reads them as text; jsonl keeps their types")
	}
	return notes, nil
}

func (c *columns) layout(w tableWriter) (l layout, err error) {
	header, index := slices.Clone(c.names), map[string]int{}
	if c.key != "" {
		header = slices.Insert(header, 0, c.key)
	}
	for i, name := range header {
		index[name] = i
	}
	l.last = func(int64) string { return "" }
	l.item = func(b []byte, item *client.Item) ([]byte, error) {
		row, err := rowOf(item)
		if err != nil {
			return b, err
		}
		cells := make([]string, len(header))
		if c.key != "" {
			cells[0] = item.Key
		}
		for i, name := range row.names {
			cells[index[name]], _ = row.values[i].text() // add has read it
		}
		return w.appendCells(b, item.Key, cells...)
	}
	if len(header) > 0 {
		var first []byte
		first, err = w.appendCells(nil, header[0], header...)
		l.first = string(first)
	}
	return l, err
}
