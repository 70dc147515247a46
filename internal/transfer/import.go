package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// ErrKeysExist is returned by Import and DryRun with Refuse.
var ErrKeysExist = errors.New("the cluster has keys of the file already")

// Imported counts the records of a file.
type Imported struct {
	Written    int64 `json:"written"`
	Kept       int64 `json:"kept"` // existed already
	Expired    int64 `json:"expired"`
	Duplicates int64 `json:"duplicates"`

	// QuotaUnknown is set by DryRun if the token may not see a keyspace that the keys may be in.
	QuotaUnknown bool `json:"-"`
}

// Import writes the keys of the file. The counts are valid after an error too, but leave out
// batches that were under way.
func (f *File) Import(ctx context.Context, c *client.Client, e bulk.Existing, p *bulk.Progress) (Imported, error) {
	out := Imported{Duplicates: f.Duplicates}
	p.Total.Store(f.Keys)
	if err := f.prepare(ctx, c, e, p); err != nil {
		return out, err
	}
	checks, _ := newPreflight(ctx, c, f, e) // the writes do not need the meta shard, so go on without it
	if err := checks.check(ctx); err != nil {
		return out, err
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
			return put(client.Op{Kind: client.OpPut, Key: r.key, Value: r.value, ContentType: r.contentType, TTL: ttl, IfAbsent: e != bulk.Replace})
		})
	})
	out.Written, out.Kept = n.Written, n.Kept
	if e == bulk.Refuse { // they did not exist before, so the attempt that timed out has written them
		out.Written, out.Kept = n.Written+n.Resent, n.Kept-n.Resent
	}
	return out, cmp.Or(f.source.unchanged(), err)
}

// prepare returns an error if the cluster does not answer or, with Refuse, has a key of the file.
func (f *File) prepare(ctx context.Context, c *client.Client, e bulk.Existing, p *bulk.Progress) error {
	if e == bulk.Refuse {
		defer p.Done.Store(0)
		_, err := f.existing(ctx, c, e, p)
		return err
	}
	if _, err := f.rangeIsEmpty(ctx, c); client.IsUnavailable(err) {
		return err // writes are patient, and would take minutes to report a wrong address
	}
	return nil
}

// DryRun returns what Import would, its errors too, and changes nothing.
func (f *File) DryRun(ctx context.Context, c *client.Client, e bulk.Existing, p *bulk.Progress) (Imported, error) {
	out := Imported{Duplicates: f.Duplicates}
	p.Total.Store(f.Keys)
	if err := f.prepare(ctx, c, e, p); err != nil {
		return out, err
	}
	checks, err := newPreflight(ctx, c, f, e)
	if err == nil {
		err = checks.check(ctx)
	}
	var live int64
	if err == nil {
		live, err = checks.probe(ctx)
	}
	if err == nil && e == bulk.Keep {
		out.Kept, err = f.existing(ctx, c, e, p)
	}
	out.Written, out.Expired, out.QuotaUnknown = live-out.Kept, f.Keys-live, checks.blind
	return out, cmp.Or(f.source.unchanged(), err)
}

// readLive visits the records that have not expired.
func (f *File) readLive(ctx context.Context, visit func(*record) error) error {
	return f.read(ctx, nil, func(_ int64, r *record) error {
		if _, alive := r.lifetime(); !alive {
			return nil
		}
		return visit(r)
	})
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
func (f *File) existing(ctx context.Context, c *client.Client, e bulk.Existing, p *bulk.Progress) (n int64, err error) {
	if f.Keys == 0 {
		return 0, nil
	}
	if empty, err := f.rangeIsEmpty(ctx, c); empty || err != nil {
		return 0, err
	}
	err = f.compare(ctx, c, "", p, func(r *record, old *client.Item) error {
		if old == nil {
			return nil
		}
		if n++; e == bulk.Refuse {
			return fmt.Errorf("%w, such as %s", ErrKeysExist, quoted(r.key))
		}
		return nil
	})
	return n, err
}

// compare visits the live records with a prefix, each with the item that the cluster has, or nil.
func (f *File) compare(ctx context.Context, c *client.Client, prefix string, p *bulk.Progress, visit func(*record, *client.Item) error) error {
	var batch []*record
	var size int64
	flush := func() error {
		err := lookUp(ctx, c, batch, visit)
		p.Done.Add(int64(len(batch)))
		batch, size = batch[:0], 0
		return err
	}
	err := f.readLive(ctx, func(r *record) error {
		if strings.HasPrefix(r.key, prefix) {
			batch, size = append(batch, r), size+r.size()
		}
		if len(batch) < kv.OpsMax && size < lookUpBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// lookUpBytes bounds the records of one query. JSON may need six times as much for their keys.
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

// lookUp visits records, each with the item that the cluster has, or nil.
func lookUp(ctx context.Context, c *client.Client, records []*record, visit func(*record, *client.Item) error) error {
	if len(records) == 0 {
		return nil
	}
	keys := make([]string, len(records))
	for i, r := range records {
		keys[i] = r.key
	}
	var res client.QueryResult
	err := bulk.Patiently(ctx, func() (err error) {
		res, err = c.Query(ctx, client.Query{Gets: keys})
		return err
	})
	if half := len(keys) / 2; half > 0 && client.CodeOf(err) == kv.CodeTooLarge { // their values are
		if err := lookUp(ctx, c, records[:half], visit); err != nil {
			return err
		}
		return lookUp(ctx, c, records[half:], visit)
	}
	for i, item := range res.Gets {
		if err == nil {
			err = visit(records[i], item)
		}
	}
	return err
}
