package transfer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// charset is a character encoding.
type charset struct {
	name     string
	encoding encoding.Encoding // nil for UTF-8
}

var (
	inUTF8    = charset{name: "utf-8"}
	inUTF16LE = charset{"utf-16le", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)}
	inUTF16BE = charset{"utf-16be", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)}
	inWindows = charset{"windows-1252", charmap.Windows1252}
)

const byteOrderMark = "\uFEFF"

// marks are the byte-order marks. That of UTF-32 begins with that of UTF-16, so it comes first.
var marks = []struct {
	mark string
	charset
}{
	{"\xff\xfe\x00\x00", charset{"utf-32le", utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM)}},
	{"\x00\x00\xfe\xff", charset{"utf-32be", utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM)}},
	{byteOrderMark, inUTF8}, {"\xff\xfe", inUTF16LE}, {"\xfe\xff", inUTF16BE},
}

// notText are the first bytes of files that people try to import, with the way to do it.
var notText = map[string]string{
	"PK\x03\x04":       "a workbook or a zip archive: save the sheet as CSV, or unpack the archive",
	"\xd0\xcf\x11\xe0": "an Excel workbook: save the sheet as CSV",
	"\x1f\x8b":         "compressed: unpack it with 'gzip -dk FILE', and import the result",
	"\x28\xb5\x2f\xfd": "compressed: unpack it with 'zstd -d FILE', and import the result",
}

// text returns a reader of UTF-8 without a byte-order mark.
func (c charset) text(r io.Reader) io.Reader {
	if c.encoding != nil {
		r = c.encoding.NewDecoder().Reader(r)
	}
	buffered := bufio.NewReaderSize(r, 64<<10)
	// A tool that does not know the mark keeps it, and adds its own.
	for head, _ := buffered.Peek(3); string(head) == byteOrderMark; head, _ = buffered.Peek(3) {
		_, _ = buffered.Discard(3) // cannot fail after Peek
	}
	return buffered
}

// charsetOf returns the encoding of a source, after checking that all of it is valid. A byte-order
// mark overrides the name that the user has given.
func charsetOf(ctx context.Context, s *Source, name string, n *notes) (charset, error) {
	head, err := io.ReadAll(io.LimitReader(s.bytes(ctx), 512))
	if err != nil {
		return charset{}, err
	}
	for magic, advice := range notText {
		if bytes.HasPrefix(head, []byte(magic)) {
			return charset{}, errors.New("the file is " + advice)
		}
	}
	c, err := declared(head, name)
	if err != nil {
		return c, err
	}
	if given, _ := declared(nil, name); name != "" && given.name != c.name && !strings.HasPrefix(c.name, strings.ToLower(name)) {
		n.add(0, "the file has the byte-order mark of "+c.name+", which counts instead of --encoding")
	}
	if c.name == "" {
		if c, err = guess(s.bytes(ctx)); err != nil || c.name == inUTF8.name {
			return c, err
		}
		n.add(0, "the file is not UTF-8 and is read as Windows-1252; --encoding names another encoding")
	}
	if strings.HasPrefix(c.name, "utf-16") {
		return c, checkUTF16(s.bytes(ctx), c.name == inUTF16BE.name)
	}
	return c, c.check(s.bytes(ctx))
}

// declared returns the encoding that a file's beginning or the user names, if there is one.
func declared(head []byte, name string) (charset, error) {
	for _, m := range marks {
		if bytes.HasPrefix(head, []byte(m.mark)) {
			return m.charset, nil
		}
	}
	if name != "" {
		e, err := htmlindex.Get(name)
		if err != nil {
			return charset{}, fmt.Errorf("--encoding %q: want a name such as utf-8, utf-16le, windows-1251, shift_jis or gbk", name)
		}
		if name, err = htmlindex.Name(e); name == inUTF8.name {
			return inUTF8, nil
		}
		return charset{name, e}, err
	}
	// In UTF-16, delimiters, digits and Latin letters all have a zero in the same half.
	var zeros [2]int
	for i, b := range head {
		if b == 0 {
			zeros[i%2]++
		}
	}
	switch many := len(head) / 8; {
	case zeros[1] > many && zeros[1] > 4*zeros[0]:
		return inUTF16LE, nil
	case zeros[0] > many && zeros[0] > 4*zeros[1]:
		return inUTF16BE, nil
	}
	return charset{}, nil
}

// eachRune calls visit for the characters of UTF-8 text. An invalid byte is utf8.RuneError of size 1.
func eachRune(r io.Reader, visit func(c rune, size, line int) error) error {
	in, line, last := bufio.NewReaderSize(r, 64<<10), 1, rune(0)
	for {
		c, size, err := in.ReadRune()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = visit(c, size, line)
		}
		if err != nil {
			return err
		}
		if c == '\r' || c == '\n' && last != '\r' {
			line++
		}
		last = c
	}
}

// foreignRun is the number of adjacent letters outside ASCII that Western European words do not
// have. Russian, Greek, Chinese and Japanese ones do.
const foreignRun = 4

// guess decides between UTF-8 and Windows-1252, and returns an error if the file is neither.
func guess(r io.Reader) (charset, error) {
	var valid, invalid, foreign int // the first line of each kind
	run, runInvalid := 0, false
	err := eachRune(r, func(c rune, size, line int) error {
		if c < utf8.RuneSelf {
			run, runInvalid = 0, false
			return nil
		}
		switch nko := c >= 0x7c0 && c <= 0x7ff; { // what ß and a quotation mark in Windows-1252 look like
		case size == 1:
			runInvalid = true
			if invalid == 0 {
				invalid = line
			}
		case valid == 0 && !nko:
			valid = line
		}
		if run += size; run >= foreignRun && runInvalid && foreign == 0 {
			foreign = line
		}
		return nil
	})
	switch {
	case err != nil || invalid == 0:
		return inUTF8, err
	case foreign != 0:
		return charset{}, errorAt(foreign, "the text is not UTF-8, and does not look like Windows-1252: "+
			"save the file as UTF-8, or name its encoding, such as --encoding windows-1251 or --encoding shift_jis")
	case valid != 0:
		return charset{}, errorAt(invalid, "the text is not UTF-8, but that in line %d is: save the file as UTF-8, or name its encoding with --encoding", valid)
	}
	return inWindows, nil
}

// check returns an error for the first bytes that are no character. Decoders would replace them.
func (c charset) check(r io.Reader) error {
	return eachRune(c.text(r), func(char rune, size, line int) error {
		if char == utf8.RuneError && (size == 1 || c.encoding != nil) {
			return errorAt(line, "the text is not valid %s: save the file as UTF-8, or name its encoding with --encoding", c.name)
		}
		return nil
	})
}

// checkUTF16 is check for UTF-16, in which the replacement character may be part of the text.
func checkUTF16(r io.Reader, bigEndian bool) error {
	in, line := bufio.NewReader(r), 1
	var unit [2]byte
	for high := rune(0); ; {
		_, err := io.ReadFull(in, unit[:])
		switch {
		case err == io.EOF && high == 0:
			return nil
		case err == io.EOF, err == io.ErrUnexpectedEOF:
			return errorAt(line, "the file ends in the middle of a UTF-16 character: it is cut off, or was extended in another encoding")
		case err != nil:
			return err
		}
		c := rune(unit[1])<<8 | rune(unit[0])
		if bigEndian {
			c = rune(unit[0])<<8 | rune(unit[1])
		}
		switch {
		case high != 0 && utf16.DecodeRune(high, c) == utf8.RuneError:
			return errorAt(line, "the text is not valid UTF-16")
		case high != 0:
			high = 0
		case utf16.IsSurrogate(c):
			high = c
		case c == '\n':
			line++
		}
	}
}
