package transfer

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/quorate-db/quorate/client"
)

// propertySpace is what Properties.load takes for white space.
const propertySpace = " \t\f"

// readProperties reads what the documentation of java.util.Properties.load specifies.
func readProperties(in *input, o *Options, n *notes, yield func(*record) error) error {
	for in.peek() != end {
		line := in.line
		text, err := logicalLine(in, o.Verbatim, n)
		if err == nil && text != "" {
			var r record
			if r, err = parseProperty(text, line, o.Verbatim, n); err == nil {
				err = yield(&r)
			}
		}
		if err != nil {
			return cmp.Or(in.err, err)
		}
	}
	return in.err
}

// logicalLine reads a line with its continuations. It returns "" for a comment.
func logicalLine(in *input, verbatim bool, n *notes) (string, error) {
	var text []byte
	for first := in.line; ; {
		raw, err := in.restOfLine()
		in.endLine()
		part := strings.TrimLeft(string(raw), propertySpace)
		if err != nil || len(text) == 0 && part != "" && (part[0] == '#' || part[0] == '!') {
			return "", err
		}
		if len(text) > 0 && assignment.Match(raw) {
			n.add(first, `a backslash at the end joins the next line, which looks like another key; write \\ for a backslash, or use --verbatim`)
		}
		if text = append(text, part...); verbatim || (len(part)-len(strings.TrimRight(part, `\`)))%2 == 0 {
			return string(text), nil
		}
		if text = text[:len(text)-1]; len(text) > recordBytesMax {
			return "", errorAt(first, "the line is longer than %d MiB", recordBytesMax>>20)
		}
	}
}

func parseProperty(text string, line int, verbatim bool, n *notes) (r record, err error) {
	i := 0
	for ; i < len(text) && !strings.Contains("=:"+propertySpace, text[i:i+1]); i++ {
		if text[i] == '\\' && !verbatim && i+1 < len(text) {
			i++
		}
	}
	key, value := text[:i], strings.TrimLeft(text[i:], propertySpace)
	if value != "" && (value[0] == '=' || value[0] == ':') {
		value = strings.TrimLeft(value[1:], propertySpace)
	} else {
		n.add(line, "no = or : follows the first word; as in Java, that word is the key and the rest is its value")
	}
	if strings.TrimRight(value, propertySpace) != value {
		n.add(line, "spaces at the end of a value are kept, as in Java")
	}
	if len(value) > 1 && (value[0] == '"' || value[0] == '\'') && value[len(value)-1] == value[0] {
		n.add(line, "quotes around a value are kept, as in Java; --format env removes them")
	}
	if !verbatim {
		if key, err = unescapeProperty(key, line, n); err == nil {
			value, err = unescapeProperty(value, line, n)
		}
	}
	return record{line: line, key: key, value: []byte(value)}, err
}

var propertyEscapes = map[byte]byte{'t': '\t', 'n': '\n', 'r': '\r', 'f': '\f'}

// unescapeProperty returns what a key or value stands for. Its backslashes are not at the end.
func unescapeProperty(text string, line int, n *notes) (string, error) {
	var out []byte
	for {
		plain, rest, _ := strings.Cut(text, `\`)
		if out = append(out, plain...); rest == "" {
			return string(out), nil
		}
		if rest[0] != 'u' {
			if !strings.Contains(`\:=#!{[ "'`, rest[:1]) {
				n.add(line, `a backslash begins an escape, as in Java: \n is a line break, and \d is d; --verbatim keeps backslashes`)
			}
			out, text = append(out, cmp.Or(propertyEscapes[rest[0]], rest[0])), rest[1:]
			continue
		}
		text = text[len(plain):]
		c, size := codeUnit(text), len(`\u0000`)
		if utf16.IsSurrogate(c) {
			if c, size = utf16.DecodeRune(c, codeUnit(text[size:])), 2*size; c == unicode.ReplacementChar {
				c = -1
			}
		}
		if c < 0 {
			return "", errorAt(line, `%s begins with no character: write \\ for a backslash, or use --verbatim`, quoted(text))
		}
		out, text = utf8.AppendRune(out, c), text[size:]
	}
}

// codeUnit returns the value of the \uXXXX with which a text begins, -1 if there is none.
func codeUnit(text string) rune {
	if digits, ok := strings.CutPrefix(text, `\u`); ok && len(digits) >= 4 {
		if c, err := strconv.ParseUint(digits[:4], 16, 16); err == nil {
			return rune(c)
		}
	}
	return -1
}

// appendProperty writes ASCII, which Java reads the same as ISO 8859-1 and as UTF-8. Brackets in keys are
// escaped so that the file cannot be taken for JSON.
func appendProperty(b []byte, item *client.Item) ([]byte, error) {
	if !utf8.ValidString(item.Key) || !utf8.Valid(item.Value) {
		return b, notTextError(item.Key, Properties)
	}
	b = append(appendPropertyText(b, item.Key, " =:#!{["), '=')
	return append(appendPropertyText(b, string(item.Value), ""), '\n'), nil
}

func appendPropertyText(b []byte, text, escaped string) []byte {
	for i, c := range text {
		switch {
		case c == '\\' || c == ' ' && i == 0 || strings.ContainsRune(escaped, c):
			b = append(b, '\\', byte(c))
		case c == '\n':
			b = append(b, `\n`...)
		case c < ' ' || c > '~':
			for _, unit := range utf16.AppendRune(nil, c) {
				b = fmt.Appendf(b, `\u%04X`, unit)
			}
		default:
			b = append(b, byte(c))
		}
	}
	return b
}
