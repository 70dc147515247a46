// Package transfer imports keys from files and exports them, in the formats of spreadsheets and of
// other stores.
//
// An import reads its file at least twice. Check reads all of it and touches no cluster, so a file
// with a mistake writes nothing. Write then reads it again. Neither holds more than a few batches
// in memory.
//
// Where a file can be read in two ways, a reader returns an error that names the option which decides,
// or adds a note that says what it chose.
package transfer

import (
	"fmt"
	"time"
	"unicode/utf8"
)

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

// notesMax bounds the notes that quote names from one file.
const notesMax = 20

// notes collects what the user should know about a file that has no mistake. A note that applies to
// many lines is reported once. Adding to a nil *notes does nothing.
type notes struct {
	all   []note
	named int // of them
}

type note struct {
	text       string
	line, last int // the first line and the latest; 0: about the whole file
	count      int // of lines
}

// add adds a note whose text does not depend on the file, so there are few of them.
func (n *notes) add(line int, text string) {
	if n != nil && !n.repeat(line, text) {
		n.all = append(n.all, note{text, line, line, 1})
	}
}

// addNamed adds a note of which a file may cause any number.
func (n *notes) addNamed(line int, text string) {
	switch {
	case n == nil || n.repeat(line, text):
	case n.named < notesMax:
		n.named++
		n.add(line, text)
	default:
		n.add(0, "notes about further columns and members are not shown")
	}
}

// repeat counts a note that is there already, and reports whether it was.
func (n *notes) repeat(line int, text string) bool {
	for i := range n.all {
		if note := &n.all[i]; note.text == text {
			if line != note.last {
				note.count, note.last = note.count+1, line
			}
			return true
		}
	}
	return false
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
