package transfer

import (
	"bytes"
	"io"
	"slices"
	"strings"
)

// rowReader splits delimited text into cells, by RFC 4180. encoding/csv does not fit: it drops the
// CR of a quoted CRLF, does not end lines at CR, and reads all of a file after an unclosed quote.
type rowReader struct {
	in        *input
	delimiter int
	quoting   Quoting
	// lineEnd is that of the header. Inside quotes it is read as LF, so that a file means the same
	// on every system. A file with LF keeps all its bytes.
	lineEnd string

	text []byte // of the cell being read
	size int    // of the row's earlier cells
}

// cell is a cell of a table.
type cell struct {
	text        string
	quoted      bool
	padded      bool // there were spaces around its quotes
	newLineEnds bool // its line ends have become LF
}

func (c cell) blank() bool { return strings.TrimSpace(c.text) == "" }

// row is a row of a table.
type row struct {
	line    int
	cells   []cell
	lineEnd string
}

// empty reports whether a row is only delimiters, spaces and empty quotes.
func (r *row) empty() bool {
	for _, c := range r.cells {
		if c.text != "" && (c.quoted || !c.blank()) {
			return false
		}
	}
	return true
}

// read reads the next row into r, reusing its cells. It returns io.EOF after the last.
func (rr *rowReader) read(r *row) error {
	if rr.in.peek() == end {
		return io.EOF
	}
	r.line, r.cells, rr.size = rr.in.line, r.cells[:0], 0
	for {
		c, err := rr.cell()
		if err != nil {
			return err
		}
		r.cells = append(r.cells, c)
		if rr.size += len(c.text) + cellOverhead; rr.size > recordBytesMax {
			return errorAt(r.line, "the row is longer than %d MiB", recordBytesMax>>20)
		}
		if !rr.in.skip(rr.delimiter) {
			r.lineEnd = rr.in.endLine()
			return nil
		}
	}
}

// cellOverhead is the memory of an empty cell.
const cellOverhead = 24

func (rr *rowReader) endsCell(b int) bool { return b == rr.delimiter || endsLine(b) }

func (rr *rowReader) cell() (cell, error) {
	rr.text = rr.text[:0]
	switch rr.quoting {
	case NoQuoting:
		return rr.plainCell(), nil
	case Backslashes:
		return rr.escapedCell(), nil
	}
	for rr.delimiter != ' ' && rr.in.skip(' ') {
		if rr.text = append(rr.text, ' '); len(rr.text) > recordBytesMax {
			break
		}
	}
	if rr.in.skip('"') {
		return rr.quotedCell(len(rr.text))
	}
	return rr.plainCell(), nil
}

// plainCell reads the rest of a cell without quotes. It stops early in one that is too long.
func (rr *rowReader) plainCell() cell {
	for !rr.endsCell(rr.in.peek()) && len(rr.text) <= recordBytesMax {
		rr.text = append(rr.text, byte(rr.in.next()))
	}
	return cell{text: string(rr.text)}
}

// cellEscapes are those of PostgreSQL's COPY, of MySQL and of jq's @tsv. After a backslash, any other
// character stands for itself.
var cellEscapes = map[int]string{'t': "\t", 'n': "\n", 'r': "\r", 'b': "\b", 'f': "\f", 'v': "\v", '0': "\x00", 'N': "", end: `\`}

// escapedCell reads a cell with Backslashes. It counts as quoted, because all its spaces are meant.
func (rr *rowReader) escapedCell() cell {
	for !rr.endsCell(rr.in.peek()) && len(rr.text) <= recordBytesMax {
		b := rr.in.next()
		if b == '\\' {
			b = rr.in.next()
			if text, ok := cellEscapes[b]; ok {
				rr.text = append(rr.text, text...)
				continue
			}
		}
		rr.text = append(rr.text, byte(b))
	}
	return cell{text: string(rr.text), quoted: true}
}

// quotedCell reads a cell whose opening quote follows a number of spaces.
func (rr *rowReader) quotedCell(before int) (cell, error) {
	line := rr.in.line
	rr.text = rr.text[:0]
	for b := rr.in.next(); b != '"' || rr.in.skip('"'); b = rr.in.next() {
		if b == end || len(rr.text) > recordBytesMax {
			return cell{}, errorAt(line, "a quote opens the cell %s and is never closed; %s", quoted(rr.text), keepQuotes)
		}
		rr.text = append(rr.text, byte(b))
	}
	after := 0
	for rr.delimiter != ' ' && rr.in.skip(' ') {
		after++
	}
	switch {
	case rr.endsCell(rr.in.peek()):
		text := string(rr.text)
		if rr.lineEnd != "" && rr.lineEnd != "\n" {
			text = strings.ReplaceAll(text, rr.lineEnd, "\n")
		}
		return cell{text: text, quoted: true, padded: before+after > 0, newLineEnds: text != string(rr.text)}, nil
	case rr.delimiter == '\t' && !bytes.ContainsAny(rr.text, "\t\r\n"):
		// Many programs write tab-separated text without quoting: the quotes are part of the text.
		rr.text = []byte(strings.Repeat(" ", before) + `"` + strings.ReplaceAll(string(rr.text), `"`, `""`) + `"` + strings.Repeat(" ", after))
		return rr.plainCell(), nil
	}
	return cell{}, errorAt(line, `text follows the closing quote of the cell %s: close the quote, or write a quote inside a cell as ""; %s`, quoted(rr.text), keepQuotes)
}

// hidesRows reports whether a row spans lines that would be rows of its table if quotes were text. The
// table has a number of named columns, and more in all.
func (r *row) hidesRows(delimiter, named, all int) bool {
	if !slices.ContainsFunc(r.cells, func(c cell) bool { return c.quoted && strings.ContainsAny(c.text, "\r\n") }) {
		return false
	}
	texts := make([]string, len(r.cells))
	for i, c := range r.cells {
		if texts[i] = c.text; c.quoted {
			texts[i] = `"` + c.text + `"`
		}
	}
	between := string(rune(delimiter))
	for line := range strings.FieldsFuncSeq(strings.Join(texts, between), func(c rune) bool { return c == '\r' || c == '\n' }) {
		if n := strings.Count(line, between) + 1; strings.TrimSpace(line) != "" && (n < named || n > all) {
			return false
		}
	}
	return true
}

// allQuoted reports whether each cell has quotes, which does not happen by chance to several.
func (r *row) allQuoted() bool {
	return len(r.cells) > 1 && !slices.ContainsFunc(r.cells, func(c cell) bool { return !c.quoted })
}
