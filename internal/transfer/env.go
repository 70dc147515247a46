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
)

const notExpanded = "variables such as $NAME are not expanded"

// readEnv reads lines of NAME=value.
func readEnv(in *input, n *notes, yield func(*record) error) error {
	for in.peek() != end {
		r := record{line: in.line}
		var start []byte
		for !endsLine(in.peek()) && !bytes.HasSuffix(start, []byte("=")) && len(start) <= recordBytesMax {
			start = append(start, byte(in.next()))
		}
		var err error
		switch m, text := envStart.FindSubmatch(start), bytes.TrimSpace(start); {
		case len(text) == 0 || text[0] == '#':
			_, err = in.restOfLine()
		case m == nil:
			err = errorAt(r.line, "want NAME=value, but the line begins with %s", quoted(text))
		default:
			r.key = string(m[1])
			if r.value, err = envValue(in, n); err == nil {
				err = yield(&r)
			}
		}
		if err != nil {
			return cmp.Or(in.err, err)
		}
		in.endLine()
	}
	return in.err
}

// envValue reads what follows the equals sign.
func envValue(in *input, n *notes) ([]byte, error) {
	line, spaced := in.line, false
	for in.skip(' ') || in.skip('\t') {
		spaced = true
	}
	if quote := in.peek(); quote == '"' || quote == '\'' {
		return quotedEnvValue(in, n)
	}
	value, err := in.restOfLine()
	if spaced && bytes.HasPrefix(value, []byte("#")) {
		return nil, err
	}
	if at := envComment.FindIndex(value); at != nil {
		value = value[:at[0]]
	}
	if envVariable.Match(value) {
		n.add(line, notExpanded)
	}
	return bytes.TrimRight(value, " \t"), err
}

// envEscapes are the characters that have a meaning after a backslash in double quotes.
var envEscapes = map[int]byte{'n': '\n', 'r': '\r', 't': '\t', '"': '"', '\\': '\\', '$': '$', '`': '`'}

func quotedEnvValue(in *input, n *notes) ([]byte, error) {
	line, quote := in.line, in.next()
	var value []byte
	for !in.skip(quote) {
		if in.endLine() != "" {
			value = append(value, '\n')
		} else if b := in.next(); b == end {
			return nil, errorAt(line, "a quote opens the value and is never closed")
		} else {
			value = append(value, envByte(in, b, quote, n))
		}
		if len(value) > recordBytesMax {
			return nil, errorAt(line, "a quote opens the value and is not closed within %d MiB", recordBytesMax>>20)
		}
	}
	rest, err := in.restOfLine()
	if rest = bytes.TrimSpace(rest); len(rest) > 0 && rest[0] != '#' {
		return nil, errorAt(line, `%s follows the closing quote: put the whole value in double quotes, and write a quote inside as \"`, quoted(rest))
	}
	return value, err
}

// envByte returns what a byte in quotes stands for. It reads the rest of an escape.
func envByte(in *input, b, quote int, n *notes) byte {
	if quote != '"' {
		return byte(b)
	}
	if escaped, ok := envEscapes[in.peek()]; ok && b == '\\' {
		in.next()
		return escaped
	}
	if b == '$' && envVariable.Match([]byte{'$', byte(in.peek())}) {
		n.add(in.line, notExpanded)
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
