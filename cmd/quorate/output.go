package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/quorate-db/quorate/kv"
)

// format is the output format, chosen with -o.
type format string

const (
	formatTable format = "table" // for people: aligned, with a heading
	formatPlain format = "plain" // for scripts: tabs, no heading
	formatJSON  format = "json"
)

// String, Set and Type implement pflag.Value.
func (f *format) String() string { return string(*f) }

// Set checks the value.
func (f *format) Set(s string) error {
	switch format(s) {
	case formatTable, formatPlain, formatJSON:
		*f = format(s)
		return nil
	}
	return fmt.Errorf("want table, json or plain")
}

// Type names the flag's values in help texts.
func (f *format) Type() string { return "table|json|plain" }

// printJSON prints one value as an indented document.
func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(forTerminal(w))
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// table is rows under a heading.
type table struct {
	heading  []string
	rows     [][]cell
	headless bool // the heading was printed before
	// drop names the columns that a narrow terminal does without, the first to go first.
	drop []string
}

// cell is a text with a colour.
type cell struct {
	text   string
	colour string // an SGR code, "" = none
	right  bool   // aligned
}

const (
	red    = "31"
	green  = "32"
	yellow = "33"
)

func text(s string) cell { return cell{text: s} }

func number[N int | int64 | uint64](n N) cell { return cell{text: fmt.Sprint(n), right: true} }

func (t *table) add(cells ...cell) { t.rows = append(t.rows, cells) }

// show prints a command's result: v as JSON, or the table.
func (f *clientFlags) show(w io.Writer, v any, t table) error {
	if f.output == formatJSON {
		return printJSON(w, v)
	}
	if f.output == formatTable {
		t.fit(lineWidth(w, f.env))
	}
	return t.print(w, f.output, colours(w, f.env))
}

// fit drops columns until a row has at most width characters; 0 = no limit.
func (t *table) fit(width int) {
	for _, name := range t.drop {
		if width == 0 || t.width() <= width {
			return
		}
		i := slices.Index(t.heading, name)
		if i < 0 {
			continue
		}
		t.heading = slices.Delete(slices.Clone(t.heading), i, i+1)
		for r := range t.rows {
			t.rows[r] = slices.Delete(t.rows[r], i, i+1)
		}
	}
}

// width returns the length of the table's lines.
func (t *table) width() int {
	sum := 2 * (len(t.heading) - 1)
	for _, w := range t.widths() {
		sum += w
	}
	return sum
}

func (t *table) widths() []int {
	widths := make([]int, len(t.heading))
	for i, h := range t.heading {
		widths[i] = utf8.RuneCountInString(h)
		for _, row := range t.rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i].text))
		}
	}
	return widths
}

// print writes the table in a format other than JSON.
func (t *table) print(w io.Writer, f format, colours bool) error {
	var b strings.Builder
	if f == formatPlain {
		for _, row := range t.rows {
			for i, c := range row {
				if i > 0 {
					b.WriteByte('\t')
				}
				b.WriteString(c.text)
			}
			b.WriteByte('\n')
		}
		_, err := io.WriteString(w, b.String())
		return err
	}
	widths := t.widths()
	heading := make([]cell, len(t.heading))
	for i, h := range t.heading {
		heading[i] = cell{text: h, right: len(t.rows) > 0 && t.rows[0][i].right}
	}
	rows := t.rows
	if !t.headless {
		rows = append([][]cell{heading}, rows...)
	}
	for _, row := range rows {
		writeRow(&b, row, widths, colours)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func writeRow(b *strings.Builder, row []cell, widths []int, colours bool) {
	for i, c := range row {
		if i > 0 {
			b.WriteString("  ")
		}
		fill := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.text))
		if c.right {
			b.WriteString(fill)
		}
		if colours && c.colour != "" {
			b.WriteString("\x1b[" + c.colour + "m" + c.text + "\x1b[0m")
		} else {
			b.WriteString(c.text)
		}
		if !c.right && i < len(row)-1 {
			b.WriteString(fill)
		}
	}
	b.WriteByte('\n')
}

// shown returns stored bytes in a form that is safe to print: unchanged if they are printable
// text without surrounding quotes, otherwise as a quoted Go string. Stored data must not
// control the terminal.
func shown(s string) string {
	plain := utf8.ValidString(s) && !strings.HasPrefix(s, `"`)
	for _, r := range s {
		plain = plain && (unicode.IsPrint(r) && r != '\u200b')
	}
	if plain {
		return s
	}
	return strconv.Quote(s)
}

// terminal reports whether a stream is a terminal.
func terminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// lineWidth returns the width of a terminal, otherwise the value of COLUMNS, otherwise 0: no
// limit.
func lineWidth(stream any, env lookupEnv) int {
	if f, ok := stream.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	columns, _ := env("COLUMNS")
	width, err := strconv.Atoi(columns)
	if err != nil || width < 0 {
		return 0
	}
	return width
}

// wrapped breaks a text between words into lines of at most width characters. A longer word
// gets its own line.
func wrapped(text string, width int) []string {
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) <= width:
			line += " " + word
		default:
			lines = append(lines, line)
			line = word
		}
	}
	if line != "" {
		lines = append(lines, line)
	}
	return lines
}

// colours follows https://no-color.org.
func colours(w io.Writer, env lookupEnv) bool {
	if v, ok := env("NO_COLOR"); ok && v != "" {
		return false
	}
	if v, ok := env("TERM"); ok && v == "dumb" {
		return false
	}
	return terminal(w)
}

// bytesShown formats a size for people.
func bytesShown(n int64) string {
	if n < 1024 {
		return strconv.FormatInt(n, 10) + " B"
	}
	f, unit := float64(n)/1024, 0
	for ; f >= 1024 && unit < 4; unit++ {
		f /= 1024
	}
	return strconv.FormatFloat(f, 'f', 1, 64) + " " + string("KMGTP"[unit]) + "iB"
}

// jsonBytes are the two forms of bytes in JSON, as in the HTTP API.
func jsonBytes(into map[string]any, name string, b []byte) {
	if utf8.Valid(b) {
		into[name] = string(b)
	} else {
		into[name+"_b64"] = b
	}
}

func versionShown(v kv.Version) string {
	if v == 0 {
		return ""
	}
	return v.String()
}
