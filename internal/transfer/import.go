package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// Existing says what happens to keys of a file that the cluster has already.
type Existing string

const (
	// Refuse imports nothing if the cluster has any key of the file.
	Refuse Existing = ""
	// Keep imports only the keys that do not exist. It continues an interrupted import.
	Keep Existing = "keep"
	// Replace writes all keys of the file.
	Replace Existing = "replace"
)

// ErrKeysExist is returned by Import and DryRun with Refuse.
var ErrKeysExist = errors.New("the cluster has keys of the file already")

// Imported counts the records of a file.
type Imported struct {
	Written    int64 `json:"written"`
	Kept       int64 `json:"kept"` // existed already
	Expired    int64 `json:"expired"`
	Duplicates int64 `json:"duplicates"`
}

// Import writes the keys of the file. The counts are valid after an error too, but leave out
// batches that were under way.
func (f *File) Import(ctx context.Context, c *client.Client, e Existing, p *bulk.Progress) (Imported, error) {
	out := Imported{Duplicates: f.Duplicates}
	p.Total.Store(f.Keys)
	if e == Refuse {
		if _, err := f.existing(ctx, c, e, p); err != nil {
			return out, err
		}
		p.Done.Store(0)
	} else if _, err := f.rangeIsEmpty(ctx, c); client.IsUnavailable(err) {
		return out, err // writes are patient, and would take minutes to report a wrong address
	}
	if err := f.source.unchanged(); err != nil {
		return out, err
	}
	n, err := bulk.Write(ctx, c, p, func(ctx context.Context, put func(client.Op) error) error {
		return f.read(ctx, nil, func(_ int64, r *record) error {
			ttl, alive := r.lifetime()
			if !alive {
				out.Expired++
				p.Done.Add(1)
				return nil
			}
			// Even with Refuse, a key that another client has just written is not overwritten.
			return put(client.Op{Kind: client.OpPut, Key: r.key, Value: r.value, ContentType: r.contentType, TTL: ttl, IfAbsent: e != Replace})
		})
	})
	out.Written, out.Kept = n.Written, n.Kept
	if e == Refuse { // they did not exist before, so the attempt that timed out has written them
		out.Written, out.Kept = n.Written+n.Resent, n.Kept-n.Resent
	}
	return out, cmp.Or(f.source.unchanged(), err)
}

// DryRun returns what Import would, and writes nothing.
func (f *File) DryRun(ctx context.Context, c *client.Client, e Existing, p *bulk.Progress) (Imported, error) {
	out := Imported{Duplicates: f.Duplicates}
	p.Total.Store(f.Keys)
	err := f.read(ctx, nil, func(_ int64, r *record) error {
		if _, alive := r.lifetime(); !alive {
			out.Expired++
		}
		return nil
	})
	if err == nil && e != Replace {
		out.Kept, err = f.existing(ctx, c, e, p)
	}
	out.Written = f.Keys - out.Expired - out.Kept
	return out, err
}

// lifetime returns the time to live from now, 0 for ever, and false if the record has expired.
func (r *record) lifetime() (ttl time.Duration, alive bool) {
	if r.expires.IsZero() {
		return r.ttl.Truncate(time.Millisecond), true
	}
	ttl = time.Until(r.expires).Truncate(time.Millisecond)
	return ttl, ttl > 0
}

// existing counts the keys of the file that the cluster has. With Refuse, the first is an error.
func (f *File) existing(ctx context.Context, c *client.Client, e Existing, p *bulk.Progress) (n int64, err error) {
	if f.Keys == 0 {
		return 0, nil
	}
	if empty, err := f.rangeIsEmpty(ctx, c); empty || err != nil {
		return 0, err
	}
	var keys []string
	found := func(key string) error {
		if n++; e == Refuse {
			return fmt.Errorf("%w, such as %s", ErrKeysExist, quoted(key))
		}
		return nil
	}
	size := 0
	flush := func() error {
		err := lookUp(ctx, c, keys, found)
		p.Done.Add(int64(len(keys)))
		keys, size = keys[:0], 0
		return err
	}
	err = f.read(ctx, nil, func(_ int64, r *record) error {
		if _, alive := r.lifetime(); alive {
			keys, size = append(keys, r.key), size+len(r.key)
		}
		if len(keys) < kv.OpsMax && size < lookUpBytes {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	return n, err
}

// lookUpBytes bounds the keys of one query. JSON may need six times as much.
const lookUpBytes = 1 << 20

// rangeIsEmpty reports whether the cluster is known to have nothing from the file's smallest key to
// its largest. That is the usual case, and saves looking up each key.
func (f *File) rangeIsEmpty(ctx context.Context, c *client.Client) (bool, error) {
	r := client.Range{Start: f.low, End: f.high + "\x00", Limit: 1, KeysOnly: true}
	if len(r.End) > kv.KeyBytesMax {
		return false, nil
	}
	page, err := c.Page(ctx, r, "") // not patiently: a wrong address is reported at once
	if client.CodeOf(err) == kv.CodeForbidden {
		return false, nil // the token may allow all keys of the file, but not those between them
	}
	return err == nil && len(page.Items) == 0 && page.Next == "", err
}

// lookUp calls found for the keys that exist.
func lookUp(ctx context.Context, c *client.Client, keys []string, found func(key string) error) error {
	if len(keys) == 0 {
		return nil
	}
	var res client.QueryResult
	err := bulk.Patiently(ctx, func() (err error) {
		res, err = c.Query(ctx, client.Query{Gets: keys})
		return err
	})
	if half := len(keys) / 2; half > 0 && client.CodeOf(err) == kv.CodeTooLarge { // their values are
		if err := lookUp(ctx, c, keys[:half], found); err != nil {
			return err
		}
		return lookUp(ctx, c, keys[half:], found)
	}
	for i, item := range res.Gets {
		if item != nil && err == nil {
			err = found(keys[i])
		}
	}
	return err
}
