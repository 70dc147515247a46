package transfer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

const jsonType = "application/json"

// jsonReader walks through JSON of any size. It only finds where values end, and encoding/json
// checks them. A json.Decoder could neither name the line of a mistake nor bound a value.
type jsonReader struct{ *input }

// ahead skips white space and returns the next byte, unread.
func (j jsonReader) ahead() int {
	for {
		switch b := j.peek(); b {
		case ' ', '\t', '\r', '\n':
			j.next()
		default:
			return b
		}
	}
}

// unexpected returns the error for the next byte.
func (j jsonReader) unexpected(want string) error {
	line := j.line
	if j.ahead() == end {
		return errorAt(line, "the file ends where JSON needs %s: it may be cut off", want)
	}
	line = j.line
	rest, _ := j.r.Peek(64) // fewer at the end
	if i := bytes.IndexAny(rest, "\r\n"); i >= 0 {
		rest = rest[:i]
	}
	if bytes.HasPrefix(rest, []byte("//")) || bytes.HasPrefix(rest, []byte("/*")) || rest[0] == '#' {
		return errorAt(line, "JSON has no comments: remove %s", quoted(rest))
	}
	return errorAt(line, "JSON needs %s, but the file has %s", want, quoted(rest))
}

// list reads an array or object, and calls element at the beginning of each element.
func (j jsonReader) list(opening, closing int, element func() error) error {
	if j.ahead() != opening {
		return j.unexpected(fmt.Sprintf("'%c'", opening))
	}
	j.next()
	if j.ahead() == closing {
		j.next()
		return nil
	}
	for {
		if err := element(); err != nil {
			return err
		}
		if j.ahead(); j.skip(closing) {
			return nil
		}
		line := j.line
		if !j.skip(',') {
			return j.unexpected(fmt.Sprintf("',' or '%c'", closing))
		}
		if j.ahead() == closing {
			return errorAt(line, "JSON allows no comma before '%c': remove it", closing)
		}
	}
}

// array calls element for each element, which it must read.
func (j jsonReader) array(element func() error) error { return j.list('[', ']', element) }

// object calls member for each member, whose value it must read.
func (j jsonReader) object(member func(name string) error) error {
	return j.list('{', '}', func() error {
		if j.ahead() != '"' {
			return j.unexpected("a name in double quotes")
		}
		v, err := j.value()
		if err != nil {
			return err
		}
		name, err := v.text()
		if err != nil {
			return err
		}
		if j.ahead(); !j.skip(':') {
			return j.unexpected("':'")
		}
		return member(name)
	})
}

// depthMax is how deep a walk follows arrays and objects.
const depthMax = 32

// skipValue reads a value that may be larger than a record.
func (j jsonReader) skipValue(depth int) error {
	switch b := j.ahead(); {
	case b == '[' && depth < depthMax:
		return j.array(func() error { return j.skipValue(depth + 1) })
	case b == '{' && depth < depthMax:
		return j.object(func(string) error { return j.skipValue(depth + 1) })
	}
	_, err := j.value()
	return err
}

// jsonValue is valid JSON. The zero value is a member that is absent.
type jsonValue struct {
	raw  []byte
	line int
}

// value reads one value.
func (j jsonReader) value() (jsonValue, error) {
	if b := j.ahead(); b == end || !strings.ContainsRune(`"{[-0123456789tfn`, rune(b)) {
		return jsonValue{}, j.unexpected("a value")
	}
	v := jsonValue{line: j.line, raw: make([]byte, 0, 32)}
	depth, inString, escaped := 0, false, false
	for b := j.peek(); b != end && len(v.raw) <= recordBytesMax; b = j.peek() {
		if depth == 0 && !inString && len(v.raw) > 0 && strings.ContainsRune(",:]} \t\r\n{[\"", rune(b)) {
			break
		}
		v.raw = append(v.raw, byte(j.next()))
		switch {
		case escaped:
			escaped = false
		case inString:
			inString, escaped = b != '"', b == '\\'
		case b == '"':
			inString = true
		case b == '{' || b == '[':
			depth++
		case b == '}' || b == ']':
			depth--
		}
	}
	if json.Valid(v.raw) {
		return v, nil
	}
	return jsonValue{}, v.mistake()
}

// mistake returns the error for a value that is not valid.
func (v jsonValue) mistake() error {
	var syntax *json.SyntaxError
	if err := json.Unmarshal(v.raw, new(json.RawMessage)); !errors.As(err, &syntax) {
		return err
	}
	if syntax.Offset > recordBytesMax {
		return errorAt(v.line, "the JSON value is longer than %d MiB: if it holds the records, name its member with --records", recordBytesMax>>20)
	}
	line := v.line + bytes.Count(v.raw[:max(syntax.Offset-1, 0)], []byte("\n"))
	return errorAt(line, "the JSON value %s has a mistake: %v", quoted(v.raw), syntax)
}

func (v jsonValue) absent() bool { return v.raw == nil }

func (v jsonValue) null() bool { return v.absent() || v.raw[0] == 'n' }

func (v jsonValue) isString() bool { return !v.absent() && v.raw[0] == '"' }

// text returns the text of a string, and any other value as compact JSON.
func (v jsonValue) text() (string, error) {
	switch {
	case v.absent():
		return "", nil
	case !v.isString():
		var b bytes.Buffer
		err := json.Compact(&b, v.raw)
		return b.String(), err
	case bytes.IndexByte(v.raw, '\\') < 0:
		return string(v.raw[1 : len(v.raw)-1]), nil
	}
	var s string
	if err := json.Unmarshal(v.raw, &s); err != nil {
		return "", err
	}
	// encoding/json turns half of a surrogate pair into the replacement character.
	const replacement = string(utf8.RuneError)
	if n := strings.Count(s, replacement); n > 0 && n > bytes.Count(v.raw, []byte(replacement))+bytes.Count(bytes.ToLower(v.raw), []byte(`\ufffd`)) {
		return "", errorAt(v.line, "the string %s has half of a surrogate pair, which is no character", quoted(v.raw))
	}
	return s, nil
}

// appendString appends valid UTF-8 as a JSON string. Unlike encoding/json it does not allocate,
// and leaves HTML alone.
func appendString(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		case c == '\n':
			b = append(b, `\n`...)
		case c == '\r':
			b = append(b, `\r`...)
		case c == '\t':
			b = append(b, `\t`...)
		case c < ' ':
			b = fmt.Appendf(b, `\u%04x`, c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}
