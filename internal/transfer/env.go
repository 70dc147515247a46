package transfer

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

// envName is the name of a variable. It allows more than a shell does, as most readers of .env files do.
const envName = `[\pL\pM\pN_./:-]+`

var (
	wholeEnvName = regexp.MustCompile(`^` + envName + `$`)
	envStart     = regexp.MustCompile(`^[ \t]*(?:export[ \t]+)?(` + envName + `)[ \t]*=$`)
	envComment   = regexp.MustCompile(`[ \t]#`)
	envVariable  = regexp.MustCompile(`\$[{(A-Za-z_]`)
	envBare      = regexp.MustCompile(`^[A-Za-z0-9_./:@%+,=-]*$`)
	// shellSyntax is what a shell reads otherwise in a value without quotes: a further assignment or
	// command, a continued line, an escaped character, or another kind of quotes.
	shellSyntax = regexp.MustCompile(`[ \t][A-Za-z_]\w*=|;(?:[ \t]|$)|\\(?:$|[ \t"'$#])|^\$['"]|^\(.*\)$`)
	// assignment matches a line that sets a name, but not the padding of base64.
	assignment = regexp.MustCompile(`(?m)^(?:export[ \t]+)?[A-Za-z_][\w.-]*[ \t]*=[^=\n]`)
)

const notExpanded = "variables such as $NAME are not expanded"

// envReader reads lines of NAME=value. Programs differ on comments, quotes and backslashes, so it
// notes each place where that matters.
type envReader struct {
	*input
	options *Options
	notes   *notes
}

func (e envReader) read(yield func(*record) error) error {
	for e.peek() != end {
		r := record{line: e.line}
		var start []byte
		for !endsLine(e.peek()) && !bytes.HasSuffix(start, []byte("=")) && len(start) <= recordBytesMax {
			start = append(start, byte(e.next()))
		}
		var err error
		switch m, text := envStart.FindSubmatch(start), bytes.TrimSpace(start); {
		case len(text) == 0 || text[0] == '#':
			_, err = e.restOfLine()
		case m == nil:
			err = errorAt(r.line, "want NAME=value, but the line begins with %s; for Java's format, use --format properties", quoted(text))
		default:
			r.key = string(m[1])
			if strings.Contains(r.key, ":") {
				e.unlikeProperties(r.line)
			}
			if r.value, err = e.value(); err == nil && bytes.IndexByte(r.value, 0) >= 0 {
				err = errorAt(r.line, "the value of %s has a zero byte, which no variable can have: put each variable in a line", quoted(r.key))
			}
			if err == nil {
				err = yield(&r)
			}
		}
		if err != nil {
			return cmp.Or(e.err, err)
		}
		e.endLine()
	}
	return e.err
}

// unlikeProperties notes a line that means something else in the other format that the file may have.
func (e envReader) unlikeProperties(line int) {
	if e.options.guessed {
		e.notes.add(line, "the file is read as .env; --format properties would read this differently, and --format env confirms it")
	}
}

// value reads what follows the equals sign.
func (e envReader) value() ([]byte, error) {
	if e.options.Quoting == NoQuoting {
		return e.restOfLine()
	}
	line, spaced := e.line, false
	for e.skip(' ') || e.skip('\t') {
		spaced = true
	}
	if quote := e.peek(); quote == '"' || quote == '\'' || quote == '`' {
		e.unlikeProperties(line)
		return e.quotedValue()
	}
	value, err := e.restOfLine()
	comment := envComment.FindIndex(value)
	if spaced && bytes.HasPrefix(value, []byte("#")) {
		comment = []int{0}
	}
	switch {
	case e.options.Verbatim:
	case comment != nil:
		value = value[:comment[0]]
		e.notes.add(line, "a # after a space begins a comment, which is left out; quotes or --verbatim keep it")
	case bytes.IndexByte(value, '#') >= 0:
		e.notes.add(line, "a # without a space before it is part of the value")
	}
	if envVariable.Match(value) {
		e.notes.add(line, notExpanded)
	}
	if shellSyntax.Match(value) {
		e.notes.add(line, "the rest of the line is one value, as it is written; a shell would read it differently")
	}
	trimmed := bytes.TrimRight(value, " \t")
	if comment != nil || len(trimmed) < len(value) || bytes.IndexByte(value, '\\') >= 0 {
		e.unlikeProperties(line)
	}
	return trimmed, err
}

// envEscapes are the characters that have a meaning after a backslash in double quotes.
var envEscapes = map[int]byte{'n': '\n', 'r': '\r', 't': '\t', '"': '"', '\\': '\\', '$': '$', '`': '`'}

const keepQuotes = "--quoting none takes quotes for text"

func (e envReader) quotedValue() ([]byte, error) {
	line, quote := e.line, e.next()
	var value []byte
	for !e.skip(quote) {
		if e.endLine() != "" {
			value = append(value, '\n')
		} else if b := e.next(); b == end {
			return nil, errorAt(line, "a quote opens the value and is never closed; %s", keepQuotes)
		} else {
			value = append(value, e.quotedByte(b, quote))
		}
		if len(value) > recordBytesMax {
			return nil, errorAt(line, "a quote opens the value and is not closed within %d MiB", recordBytesMax>>20)
		}
	}
	if _, later, _ := bytes.Cut(value, []byte("\n")); e.line > line && assignment.Match(later) {
		e.notes.add(line, "the value in quotes goes on over lines that look like other variables; "+keepQuotes)
	}
	if quote == '`' {
		e.notes.add(line, "backticks are quotes, as in dotenv, and run no command; "+keepQuotes)
	}
	rest, err := e.restOfLine()
	if rest = bytes.TrimSpace(rest); len(rest) > 0 && rest[0] != '#' {
		return nil, errorAt(line, `%s follows the closing quote: put the whole value in double quotes, and write a quote inside as \"; %s`, quoted(rest), keepQuotes)
	}
	return value, err
}

// quotedByte returns what a byte in quotes stands for. It reads the rest of an escape.
func (e envReader) quotedByte(b, quote int) byte {
	if b == '$' && quote != '\'' && envVariable.Match([]byte{'$', byte(e.peek())}) {
		e.notes.add(e.line, notExpanded)
	}
	if b != '\\' || e.options.Verbatim {
		return byte(b)
	}
	if escaped, ok := envEscapes[e.peek()]; ok && quote == '"' {
		e.notes.add(e.line, `a backslash in double quotes begins an escape, so \n is a line break; single quotes or --verbatim keep backslashes`)
		e.next()
		return escaped
	}
	if next := e.peek(); next == '\\' || quote == '"' && (endsLine(next) || strings.ContainsRune("'abfuvx", rune(next))) {
		e.notes.add(e.line, "a backslash is kept, although some programs take it for an escape here")
	}
	return byte(b)
}

var envEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`", "\r", `\r`)

// appendEnv appends a line that runs no command if a shell reads it.
func appendEnv(b []byte, name, value string) ([]byte, error) {
	switch {
	case !wholeEnvName.MatchString(name):
		return b, fmt.Errorf("the key %s is no name for a variable: use --strip-prefix, or --format jsonl", quoted(name))
	case !isText(value):
		return b, notTextError(name, Env)
	case envBare.MatchString(value):
	case !strings.ContainsAny(value, "'\\\r"):
		value = "'" + value + "'"
	default:
		value = `"` + envEscaper.Replace(value) + `"`
	}
	return append(b, name+"="+value+"\n"...), nil
}
