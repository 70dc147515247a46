package transfer

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// ExportOptions describes what to export, and how.
type ExportOptions struct {
	Format      Format
	Prefix      string
	StripPrefix bool
	At          kv.Version // 0 = now

	Delimiter byte   // of a table; 0 = that of the format
	Verbatim  bool   // do not protect cells from being read as formulas
	BOM       bool   // begin with a byte-order mark
	Table     bool   // each value is a JSON object, and becomes a row
	KeyColumn string // with Table: the name of a column for the keys; "" = only if no member is in them
}

// Exported describes an export.
type Exported struct {
	Keys    int64
	Bytes   int64      // of keys and values
	Version kv.Version // of the snapshot
	// Reduced counts the keys with a content type or an expiry that the format cannot hold.
	Reduced int64
	Objects int64 // values that are in one cell of a table, although they are JSON objects
	Notes   []string
}

// Export writes keys as they were at one moment. After an error, w holds only a part.
func Export(ctx context.Context, c *client.Client, w io.Writer, o ExportOptions, p *bulk.Progress) (Exported, error) {
	r := client.Range{Prefix: o.Prefix, PageItems: kv.ScanItemsMax, Snapshot: o.At == 0, Read: client.ReadOptions{At: o.At}}
	page, err := c.Page(ctx, r, "") // not patiently: a wrong address is reported at once
	if err != nil {
		return Exported{}, err
	}
	if page.Next != "" {
		p.Total.Store(estimate(ctx, c, o.Prefix))
	}
	out := Exported{Version: max(page.At, o.At)}
	// each visits the keys of the snapshot. Its first page is the same for every pass.
	each := func(visit func(*client.Item) error) error { return eachItem(ctx, c, r, page, p, visit) }
	l := layoutOf(&o, out.Version)
	if o.Table {
		var table columns
		if err := each(table.add); err != nil {
			return out, err
		}
		if out.Notes, err = table.finish(o.KeyColumn); err != nil {
			return out, err
		}
		if l, err = table.layout(tableWriterOf(&o)); err != nil {
			return out, err
		}
	}
	buffered := bufio.NewWriterSize(w, 64<<10)
	if o.BOM {
		l.first = byteOrderMark + l.first
	}
	_, _ = buffered.WriteString(l.first) // later writes report the error
	if err := each(func(item *client.Item) error { return out.add(buffered, &l, &o, item) }); err != nil {
		return out, err
	}
	_, _ = buffered.WriteString(l.last(out.Keys))
	return out, buffered.Flush()
}

// eachItem visits the items of a page and of the pages after it.
func eachItem(ctx context.Context, c *client.Client, r client.Range, page client.Page, p *bulk.Progress, visit func(*client.Item) error) (err error) {
	for p.Done.Store(0); ; {
		for i := range page.Items {
			if err := visit(&page.Items[i]); err != nil {
				return err
			}
		}
		if p.Done.Add(int64(len(page.Items))); page.Next == "" {
			return nil
		}
		if page, err = bulk.Page(ctx, c, r, page.Next); client.CodeOf(err) == kv.CodeVersionTooOld {
			return fmt.Errorf("the export took longer than the cluster keeps old versions: "+
				"raise the setting history with 'quorate config set', and start again: %w", err)
		} else if err != nil {
			return err
		}
	}
}

// add writes one key.
func (e *Exported) add(w *bufio.Writer, l *layout, o *ExportOptions, item *client.Item) error {
	if o.StripPrefix {
		if item.Key = strings.TrimPrefix(item.Key, o.Prefix); item.Key == "" {
			return fmt.Errorf("--strip-prefix would leave nothing of the key %s: use a shorter prefix", quoted(o.Prefix))
		}
	}
	b := w.AvailableBuffer()
	if e.Keys > 0 {
		b = append(b, l.between...)
	}
	b, err := l.item(b, item)
	if err != nil {
		return err
	}
	e.Keys++
	e.Bytes += int64(len(item.Key) + len(item.Value))
	restored := o.Table && item.ContentType == jsonType // an import gives it to each row
	if o.Format != JSONLines && (item.ContentType != "" && !restored || !item.Expires.IsZero()) {
		e.Reduced++
	}
	if o.Format.isTable() && !o.Table && item.ContentType == jsonType && bytes.HasPrefix(item.Value, []byte("{")) {
		e.Objects++
	}
	if len(b) > w.Available() {
		_ = w.Flush() // so that no write ends inside a character; Write reports the error
	}
	_, err = w.Write(b)
	return err
}

// estimate returns the number of keys in the shards that have keys with a prefix, 0 if the token
// does not allow asking.
func estimate(ctx context.Context, c *client.Client, prefix string) (keys int64) {
	shards, _ := c.Shards(ctx) // it is only for a progress bar
	end := string(kv.PrefixEnd([]byte(prefix)))
	for i := range shards {
		if s := &shards[i]; (end == "" || s.Start < end) && (s.End == "" || s.End > prefix) {
			keys += s.Keys
		}
	}
	return keys
}
