package transfer

import (
	"bufio"
	"io"
)

// end is what an input returns instead of a byte when there is none left.
const end = -1

// input is text that is read byte by byte. It counts lines, which end with LF, CRLF or CR.
type input struct {
	r    *bufio.Reader
	line int   // of the next byte
	err  error // the reason for an early end
}

// newInput returns the input for a text that begins in a line. It shares the buffer of a
// bufio.Reader.
func newInput(r io.Reader, line int) *input {
	return &input{r: bufio.NewReaderSize(r, 256), line: line}
}

// peek returns the next byte and leaves it unread.
func (in *input) peek() int {
	b, err := in.r.ReadByte()
	if err != nil {
		return in.ended(err)
	}
	_ = in.r.UnreadByte() // cannot fail after ReadByte
	return int(b)
}

// next reads a byte.
func (in *input) next() int {
	b, err := in.r.ReadByte()
	if err != nil {
		return in.ended(err)
	}
	if b == '\n' || b == '\r' && in.peek() != '\n' {
		in.line++
	}
	return int(b)
}

func (in *input) ended(err error) int {
	if err != io.EOF {
		in.err = err
	}
	return end
}

// skip reads the next byte if it is b, and reports whether it was.
func (in *input) skip(b int) bool {
	if in.peek() != b {
		return false
	}
	in.next()
	return true
}

// endLine reads a line end and returns it, "" if none follows.
func (in *input) endLine() string {
	switch cr, lf := in.skip('\r'), in.skip('\n'); {
	case cr && lf:
		return "\r\n"
	case cr:
		return "\r"
	case lf:
		return "\n"
	}
	return ""
}

// restOfLine returns the text up to the next line end, and leaves that unread.
func (in *input) restOfLine() ([]byte, error) {
	var text []byte
	for !endsLine(in.peek()) {
		if text = append(text, byte(in.next())); len(text) > recordBytesMax {
			return nil, errorAt(in.line, "the line is longer than %d MiB", recordBytesMax>>20)
		}
	}
	return text, nil
}

func endsLine(b int) bool { return b == '\n' || b == '\r' || b == end }
