package transfer

import (
	"encoding/base64"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A spreadsheet evaluates a cell that begins like a formula, even in quotes, unless an apostrophe
// comes first. An export adds one and an import removes it. A text that already begins with
// apostrophes and a formula gets one more, so every text returns as it was.
//
// Bytes that are not text are written as an apostrophe, base64Mark and base64.

const base64Mark = "base64:"

var negativeNumber = regexp.MustCompile(`^-[0-9]+(\.[0-9]+)?$`)

// special reports whether a text gets an apostrophe.
func special(text string) bool {
	rest := strings.TrimLeft(text, "'")
	if strings.HasPrefix(rest, base64Mark) {
		return rest != text
	}
	if strings.HasPrefix(rest, "\t") || strings.HasPrefix(rest, "\r") {
		return true
	}
	first, _ := utf8.DecodeRuneInString(strings.TrimLeftFunc(rest, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsGraphic(r) }))
	return strings.ContainsRune("=+-@＝＋－＠", first) && !negativeNumber.MatchString(rest)
}

// isText reports whether bytes can be stored in a text file.
func isText(s string) bool { return utf8.ValidString(s) && !strings.Contains(s, "\x00") }

// protect returns the cell for a key or value.
func protect(s string) string {
	switch {
	case !isText(s):
		return "'" + base64Mark + base64.StdEncoding.EncodeToString([]byte(s))
	case special(s):
		return "'" + s
	}
	return s
}

// unprotect reverses protect.
func unprotect(text string) string {
	rest, ok := strings.CutPrefix(text, "'")
	if !ok {
		return text
	}
	if encoded, ok := strings.CutPrefix(rest, base64Mark); ok {
		if b, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			return string(b)
		}
	}
	if special(rest) {
		return rest
	}
	return text
}
