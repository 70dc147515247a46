package main

import (
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"
)

// forTerminal returns a writer through which stored data cannot control a terminal. If w is no
// terminal, it returns w.
func forTerminal(w io.Writer) io.Writer {
	if terminal(w) {
		return escaper{w}
	}
	return w
}

// escaper escapes what it writes. Each Write must end with a whole character.
type escaper struct{ w io.Writer }

func (e escaper) Write(p []byte) (int, error) {
	if _, err := e.w.Write(escaped(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// escaped returns text with escapes for control characters, direction marks and invalid bytes.
// Tabs and line ends stay. JSON stays valid and keeps its meaning.
func escaped(text []byte) []byte {
	out := make([]byte, 0, len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == '\n', r == '\t', r == '\r' && len(text) > 1 && text[1] == '\n':
			out = append(out, text[0])
		case r < ' ', r == utf8.RuneError && size == 1:
			out = fmt.Appendf(out, `\x%02x`, text[0])
		case unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp):
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, text[:size]...)
		}
		text = text[size:]
	}
	return out
}
