package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// fileBytes is how much of keys and values one file holds, about.
const fileBytes = 32 << 20

// header is the first line of a file of changes. It has no version, so releases that do not know
// it skip it.
type header struct {
	Format int           `json:"format,omitempty"`
	Rules  []client.Rule `json:"rules,omitempty"` // formatRules: all that the cluster had at the end of the file

	// Only in formatEncrypted.
	Cluster   string     `json:"cluster,omitempty"`
	From      kv.Version `json:"from,string,omitempty"`
	To        kv.Version `json:"to,string,omitempty"`
	Keyspaces []Keyspace `json:"keyspaces,omitempty"`
}

// line is a key, or a change of one. Its form is that of scans and watches.
type line struct {
	header
	Type        client.WatchEventType `json:"type,omitempty"` // "" = EventPut
	Key         *string               `json:"key,omitempty"`
	KeyB64      []byte                `json:"key_b64,omitempty"`
	Value       *string               `json:"value,omitempty"`
	ValueB64    []byte                `json:"value_b64,omitempty"`
	Version     kv.Version            `json:"version,string"`
	Previous    kv.Version            `json:"previous,string,omitempty"` // of EventTouch: the key's version
	ContentType string                `json:"content_type,omitempty"`
	Expires     time.Time             `json:"expires,omitzero"`

	Revision       int64       `json:"revision,omitempty"`
	CreateRevision int64       `json:"create_revision,omitempty"`
	Writes         int64       `json:"writes,omitempty"`
	Lease          int64       `json:"lease,string,omitempty"`
	LeaseTTL       kv.Duration `json:"lease_ttl,omitzero"`
}

func lineOf(item *client.Item) *line {
	l := &line{Version: item.Version, ContentType: item.ContentType, Expires: item.Expires.UTC()}
	l.Revision, l.CreateRevision, l.Writes = item.Revision, item.CreateRevision, item.Writes
	l.Lease, l.LeaseTTL = item.Lease, kv.Duration(item.LeaseTTL)
	l.Key, l.KeyB64 = api.Encode(item.Key)
	l.Value, l.ValueB64 = api.Encode(item.Value)
	return l
}

func lineOfChange(e *client.WatchEvent) *line {
	l := lineOf(&e.Item)
	if e.Type != client.EventPut {
		l.Type, l.Value, l.ValueB64 = e.Type, nil, nil
	}
	if e.Type == client.EventTouch {
		l.Previous = e.Previous
	}
	return l
}

func (l *line) key() string   { return api.Decode(l.Key, l.KeyB64) }
func (l *line) value() []byte { return api.DecodeBytes(l.Value, l.ValueB64) }

// packer makes the content of a file.
type packer struct {
	buf  bytes.Buffer
	zip  *zstd.Encoder
	json *json.Encoder

	keys, bytes int64 // lines, and what their keys and values have
}

func newPacker() *packer {
	p := &packer{}
	// Binary values are base64 here: nothing repeats, but only 64 characters occur.
	dense := zstd.WithAllLitEntropyCompression(true)
	p.zip, _ = zstd.NewWriter(&p.buf, zstd.WithEncoderConcurrency(1), dense) // fails for wrong options only
	p.json = json.NewEncoder(p.zip)
	p.json.SetEscapeHTML(false)
	return p
}

func (p *packer) add(l *line, item *client.Item) error {
	p.keys++
	p.bytes += int64(len(item.Key) + len(item.Value))
	return p.json.Encode(l)
}

// full reports whether the file is large enough. Content types and revisions count only once they are
// compressed, but may be most of a file of small keys.
func (p *packer) full() bool { return p.bytes >= fileBytes || p.buf.Len() >= fileBytes }

func (p *packer) finish() ([]byte, error) {
	err := p.zip.Close()
	return p.buf.Bytes(), err
}

// finishChanges returns a file of changes. The header is known last, so it is a separate zstd frame.
func (p *packer) finishChanges(h header) ([]byte, error) {
	first := newPacker()
	if err := first.json.Encode(h); err != nil {
		return nil, err
	}
	head, headErr := first.finish()
	body, err := p.finish()
	return append(head, body...), errors.Join(headErr, err)
}

// unpack calls each with every line of a file but its header, whose format the lines get. It returns
// the header, if there is one, and the number of the other lines. newest is the highest format that
// such a file can have.
func unpack(data []byte, newest int, each func(*line) error) (h header, lines int64, err error) {
	unzip, err := zstd.NewReader(bytes.NewReader(data), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return h, 0, err
	}
	defer unzip.Close()
	for in := json.NewDecoder(unzip); ; {
		l := &line{}
		err := in.Decode(l)
		if errors.Is(err, io.EOF) {
			return h, lines, nil
		}
		switch {
		case l.Format < 0 || l.Format > newest:
			return h, lines, fmt.Errorf("the file has format %d, this release reads up to %d: %w", l.Format, newest, errFormat)
		case err != nil:
			return h, lines, fmt.Errorf("damaged after %d keys: %w", lines, err)
		case l.Format != 0:
			h = l.header
			continue
		case !slices.Contains([]client.WatchEventType{"", client.EventPut, client.EventDelete, client.EventTouch}, l.Type):
			return h, lines, fmt.Errorf("unknown type of change %q: %w", l.Type, errFormat)
		}
		lines++
		l.Format = h.Format
		if err := each(l); err != nil {
			return h, lines, err
		}
	}
}
