package transfer

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// layout is the way a format is written.
type layout struct {
	first, between string
	item           func(b []byte, item *client.Item) ([]byte, error)
	last           func(keys int64) string
}

func layoutOf(o *ExportOptions, v kv.Version) layout {
	l := layout{last: func(int64) string { return "" }}
	switch o.Format {
	case CSV, TSV:
		w := tableWriterOf(o)
		l.first, l.item = "key"+string(rune(w.delimiter))+"value\n", w.appendRow
	case JSON:
		l = layout{"{", ",", appendMember, func(int64) string { return "\n}\n" }}
	case Env:
		l.item = func(b []byte, item *client.Item) ([]byte, error) { return appendEnv(b, item.Key, string(item.Value)) }
	case Properties:
		l.item = appendProperty
	case Consul:
		l = layout{"[", ",", appendConsul, func(int64) string { return "\n]\n" }}
	case Etcd:
		l = layout{`{"header":{"cluster_id":0,"revision":` + v.String() + `},"kvs":[`, ",", appendEtcd,
			func(keys int64) string { return fmt.Sprintf("\n],\"count\":%d}\n", keys) }}
	default:
		l.item = appendItem
	}
	return l
}

func notTextError(key string, f Format) error {
	return fmt.Errorf("the key %s or its value is not text, which the format %s cannot hold: use --format jsonl", quoted(key), f)
}

func appendBase64(b, data []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(b, '"'), data), '"')
}

// appendBytes appends a member in the two forms of the HTTP API.
func appendBytes(b []byte, name, data string) []byte {
	if utf8.ValidString(data) {
		return appendString(append(b, `"`+name+`":`...), data)
	}
	return appendBase64(append(b, `"`+name+`_b64":`...), []byte(data))
}

func appendItem(b []byte, item *client.Item) ([]byte, error) {
	b = appendBytes(append(b, '{'), "key", item.Key)
	b = appendBytes(append(b, ','), "value", string(item.Value))
	if item.ContentType != "" {
		b = appendString(append(b, `,"content_type":`...), item.ContentType)
	}
	if !item.Expires.IsZero() {
		b = appendString(append(b, `,"expires":`...), item.Expires.UTC().Format(time.RFC3339Nano))
	}
	return append(b, "}\n"...), nil
}

func appendMember(b []byte, item *client.Item) ([]byte, error) {
	if !utf8.ValidString(item.Key) || !utf8.Valid(item.Value) {
		return b, notTextError(item.Key, JSON)
	}
	b = appendString(append(b, "\n  "...), item.Key)
	return appendString(append(b, ": "...), string(item.Value)), nil
}

func appendConsul(b []byte, item *client.Item) ([]byte, error) {
	if !utf8.ValidString(item.Key) {
		return b, notTextError(item.Key, Consul)
	}
	b = appendString(append(b, "\n{\"key\":"...), item.Key)
	return append(appendBase64(append(b, `,"flags":0,"value":`...), item.Value), '}'), nil
}

func appendEtcd(b []byte, item *client.Item) ([]byte, error) {
	b = appendBase64(append(b, "\n{\"key\":"...), []byte(item.Key))
	return append(appendBase64(append(b, `,"value":`...), item.Value), '}'), nil
}

// tableWriter writes the rows of CSV and TSV.
type tableWriter struct {
	delimiter byte
	verbatim  bool
}

func tableWriterOf(o *ExportOptions) tableWriter {
	return tableWriter{delimiter: cmp.Or(o.Delimiter, map[Format]byte{CSV: ',', TSV: '\t'}[o.Format]), verbatim: o.Verbatim}
}

func (w tableWriter) appendRow(b []byte, item *client.Item) ([]byte, error) {
	return w.appendCells(b, item.Key, item.Key, string(item.Value))
}

// appendCells appends the row for a key.
func (w tableWriter) appendCells(b []byte, key string, cells ...string) ([]byte, error) {
	// Quotes around all cells show an import that the lines of such a row are not rows themselves.
	has := func(chars string) bool {
		return slices.ContainsFunc(cells, func(text string) bool { return strings.ContainsAny(text, chars) })
	}
	all := w.delimiter == '\t' && has("\t") && has("\r\n")
	for i, text := range cells {
		if !w.verbatim {
			text = protect(text)
		} else if !isText(text) {
			return b, notTextError(key, CSV)
		}
		if i > 0 {
			b = append(b, w.delimiter)
		}
		// The delimiters of other tables get quotes too, because a spreadsheet may split at all of them.
		if all || strings.ContainsAny(text, "\"\r\n,;\t") || strings.IndexByte(text, w.delimiter) >= 0 || strings.TrimSpace(text) != text {
			text = `"` + strings.ReplaceAll(text, `"`, `""`) + `"`
		}
		b = append(b, text...)
	}
	return append(b, '\n'), nil
}
