// Package transfer imports keys from files and exports them, in the formats of spreadsheets and of
// other stores.
//
// An import reads its file at least twice. Check reads all of it and touches no cluster, so a file
// with a mistake writes nothing. Write then reads it again. Neither holds more than a few batches
// in memory.
package transfer

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Format is a file format.
type Format string

// The formats. All of them can be imported and exported.
const (
	JSONLines Format = "jsonl"  // an object for each key; the only lossless format
	CSV       Format = "csv"    // a table; on import, with any usual delimiter
	TSV       Format = "tsv"    // the same, with tabs
	JSON      Format = "json"   // one object whose members are the keys
	Env       Format = "env"    // NAME=value
	Consul    Format = "consul" // as written by 'consul kv export'
	Etcd      Format = "etcd"   // as written by 'etcdctl get -w json'
)

// Formats lists the names of the formats.
var Formats = []string{string(JSONLines), string(CSV), string(TSV), string(JSON), string(Env), string(Consul), string(Etcd)}

// ParseFormat returns the format with a name or file extension.
func ParseFormat(name string) (Format, error) {
	switch name = strings.ToLower(name); {
	case slices.Contains(Formats, name):
		return Format(name), nil
	case name == "ndjson":
		return JSONLines, nil
	case name == "tab":
		return TSV, nil
	}
	return "", errors.New("want one of " + strings.Join(Formats, ", "))
}

// FormatOf returns the format that a file's name suggests, "" if there is none.
func FormatOf(path string) Format {
	if f, err := ParseFormat(strings.TrimPrefix(filepath.Ext(path), ".")); err == nil {
		return f
	}
	if strings.HasPrefix(strings.ToLower(filepath.Base(path)), ".env.") { // .env.local
		return Env
	}
	return ""
}

// recordBytesMax bounds the text of one record. JSON may need six bytes for each byte of a value.
const recordBytesMax = 32 << 20

// record is one key of a file.
type record struct {
	line        int // where it begins
	key         string
	value       []byte
	contentType string
	expires     time.Time     // zero: never, or after ttl
	ttl         time.Duration // counts from the write
}

// lineError is a mistake in a file.
type lineError struct {
	line int
	text string
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.text) }

func errorAt(line int, format string, args ...any) error {
	return &lineError{line, fmt.Sprintf(format, args...)}
}

// quoted returns the beginning of a text from a file, for a message.
func quoted[T string | []byte](text T) string {
	const shownMax = 60
	if len(text) <= shownMax {
		return fmt.Sprintf("%q", text)
	}
	end := shownMax
	for end > shownMax-utf8.UTFMax && !utf8.RuneStart(text[end]) {
		end--
	}
	return fmt.Sprintf("%q…", text[:end])
}

// notesMax bounds the notes about one file.
const notesMax = 20

// notes collects what the user should know about a file that has no mistake. A note that applies to
// many lines is reported once. Adding to a nil *notes does nothing.
type notes struct{ all []note }

type note struct {
	text        string
	line, count int // line 0: about the whole file
}

func (n *notes) add(line int, text string) {
	if n == nil {
		return
	}
	for i := range n.all {
		if n.all[i].text == text {
			n.all[i].count++
			return
		}
	}
	if len(n.all) < notesMax {
		n.all = append(n.all, note{text, line, 1})
	}
}

func (n *notes) list() []string {
	var out []string
	for _, note := range n.all {
		switch {
		case note.line == 0:
			out = append(out, note.text)
		case note.count == 1:
			out = append(out, fmt.Sprintf("line %d: %s", note.line, note.text))
		default:
			out = append(out, fmt.Sprintf("line %d and %d more: %s", note.line, note.count-1, note.text))
		}
	}
	return out
}
