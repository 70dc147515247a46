package transfer

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

const (
	// headBytes and headLines bound the part of a file that is searched for the header.
	headBytes = 1 << 20
	headLines = 100
	// namesShownMax bounds the columns or members that an error lists.
	namesShownMax = 12
)

// header is the row that names a table's columns.
type header struct {
	row       // line 0 if the user has named the columns
	delimiter int
	offset    int // of the first row below it, in bytes
	nextLine  int // of that row
	rival     int // another delimiter with which the row fits; 0 = none
}

// separatorLine is a first line that names the delimiter for Excel.
var separatorLine = regexp.MustCompile(`^"?(?i:sep)=([[:punct:]\t])"?[,;]*[\r\n]`)

// findHeader returns the first row that has the columns for key and value. The rows above it are
// titles.
func findHeader(text io.Reader, o *Options, n *notes) (*header, error) {
	head, err := io.ReadAll(io.LimitReader(text, headBytes))
	if err != nil {
		return nil, err
	}
	delimiters, skip := ",;\t|", 0
	if o.Format == TSV {
		delimiters = "\t,;|"
	}
	if m := separatorLine.FindSubmatch(head); m != nil {
		delimiters, skip = string(m[1]), 1
	}
	if o.Delimiter != 0 {
		delimiters = string(rune(o.Delimiter))
	}
	var widest *header
	title := 0
	for offset, line := 0, 1; offset < len(head) && line <= headLines; offset, line = nextLine(head, offset), line+1 {
		found, first := headerAt(head, offset, line, delimiters, o)
		switch {
		case line <= skip || first == nil || first.empty():
			continue
		case len(o.Columns) > 0:
			found.noteRival(n)
			return namedHeader(cmp.Or(found, first), offset, o.Columns), nil
		case found != nil:
			if title != 0 {
				n.add(0, fmt.Sprintf("the header is in line %d; the text above it is skipped", line))
			}
			found.noteRival(n)
			return found, nil
		case widest == nil || first.width() > widest.width():
			widest = first
		}
		title = line
	}
	return nil, missingColumns(widest, o)
}

// nextLine returns the offset of the line after the one at an offset.
func nextLine(text []byte, offset int) int {
	i := bytes.IndexAny(text[offset:], "\r\n")
	switch {
	case i < 0:
		return len(text)
	case bytes.HasPrefix(text[offset+i:], []byte("\r\n")):
		i++
	}
	return offset + i + 1
}

// headerAt reads a row with each delimiter. It returns the widest reading that fits the options,
// and the widest of all.
func headerAt(head []byte, offset, line int, delimiters string, o *Options) (found, widest *header) {
	for _, delimiter := range []byte(delimiters) {
		rest := bytes.NewReader(head[offset:])
		rows := rowReader{in: newInput(rest, line), delimiter: int(delimiter), quoting: o.Quoting}
		h := &header{delimiter: rows.delimiter}
		if rows.read(&h.row) != nil {
			continue
		}
		h.offset, h.nextLine = len(head)-rest.Len()-rows.in.r.Buffered(), rows.in.line
		if widest == nil || len(h.cells) > len(widest.cells) {
			widest = h
		}
		if !h.fits(o) {
			continue
		}
		if found == nil || len(h.cells) > len(found.cells) {
			found, h = h, found
		}
		if h != nil && len(h.cells) > 1 {
			found.rival = h.delimiter
		}
	}
	return found, widest
}

func (h *header) noteRival(n *notes) {
	if h != nil && h.rival != 0 {
		n.add(h.line, fmt.Sprintf("rows are split at %q, but %q fits too; --delimiter chooses", rune(h.delimiter), rune(h.rival)))
	}
}

func (h *header) fits(o *Options) bool {
	if len(o.Columns) > 0 {
		return len(h.cells) == len(o.Columns)
	}
	return h.missing(o) == ""
}

// missing returns a column that the options need and the row lacks, "" if there is none.
func (h *header) missing(o *Options) string {
	for _, name := range o.columns() {
		if h.column(name) < 0 {
			return name
		}
	}
	return ""
}

// namedHeader returns the header of a file that has none, given its first row.
func namedHeader(first *header, offset int, names []string) *header {
	h := &header{delimiter: first.delimiter, offset: offset, nextLine: first.line}
	h.lineEnd = first.lineEnd
	for _, name := range names {
		h.cells = append(h.cells, cell{text: name})
	}
	return h
}

// width returns the number of cells that are not blank.
func (h *header) width() int { return len(h.names()) }

// names returns the names of the columns, quoted.
func (h *header) names() []string {
	var names []string
	for _, c := range h.cells {
		if !c.blank() {
			names = append(names, quoted(strings.TrimSpace(c.text)))
		}
	}
	return names
}

// column returns the index of a column, or -1. An exact match beats one in another case or with
// other word separators.
func (h *header) column(name string) int {
	if i := slices.IndexFunc(h.cells, func(c cell) bool { return strings.TrimSpace(c.text) == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(h.cells, func(c cell) bool { return sameName(unprotect(c.text), name) })
}

var wordSeparators = strings.NewReplacer("-", " ", "_", " ")

func sameName(a, b string) bool {
	plain := func(s string) string { return strings.Join(strings.Fields(wordSeparators.Replace(s)), " ") }
	return plain(a) != "" && strings.EqualFold(plain(a), plain(b))
}

// missingColumns returns the error for a table whose widest row is not the header.
func missingColumns(h *header, o *Options) error {
	if h == nil {
		return errors.New("the file has no row that could be a header")
	}
	missing, names := h.missing(o), h.names()
	if len(names) > namesShownMax {
		names = append(names[:namesShownMax], "…")
	}
	if strings.Contains(o.Key, "{") {
		return errorAt(h.line, "no column %q: for a key of several columns, use --key-template", o.Key)
	}
	return errorAt(h.line, "no column %q among %s: name the column of keys with --key, and that of values with --value unless rows "+
		"are to become JSON objects; if the file has no header, use --columns key,value", missing, strings.Join(names, ", "))
}
