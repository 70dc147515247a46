package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// ErrKeysExist is returned by Restore with Refuse.
var ErrKeysExist = errors.New("the cluster has keys already")

// Order describes what to restore.
type Order struct {
	Prefix   string // "" = all keys
	Existing bulk.Existing
	// Refused, if not nil, is called for each placement rule that could not be restored.
	Refused func(client.Rule, error)
}

// Restored counts keys, placement rules and keyspaces.
type Restored struct {
	Written int64 `json:"written"`
	Kept    int64 `json:"kept"`    // existed already
	Expired int64 `json:"expired"` // since the backup
	Cluster int64 `json:"cluster"` // that the cluster has in the range, afterwards

	Rules         int `json:"rules,omitempty"`
	RulesRefused  int `json:"rules_refused,omitempty"`
	Keyspaces     int `json:"keyspaces,omitempty"`
	KeyspacesKept int `json:"keyspaces_kept,omitempty"` // were open already
}

// outcome is what the changes after a base have left of a key.
type outcome struct {
	version kv.Version // 0 = it was deleted
	expires time.Time
}

// restorer is a Restore under way.
type restorer struct {
	order    Order
	progress *Progress
	latest   map[string]outcome // of the keys that have changed since the base
	rules    []client.Rule      // the latest that the backup has
	saved    []Keyspace         // likewise

	keyspaces []loading
	strays    *strays

	rulesSet, rulesRefused, keyspacesKept int

	expired int64 // of produce
	mortal  int64 // restored with a time to live or a lease; of produce
}

// Restore checks all files, then writes the rules and keys of a backup to a cluster, each once. At
// the end it counts the keys of the cluster, and returns an error if any is missing.
func (b *Backup) Restore(ctx context.Context, c *client.Client, o Order, p *Progress) (Restored, error) {
	if b.Locked() {
		return Restored{}, ErrLocked
	}
	r := &restorer{order: o, progress: p, latest: map[string]outcome{}, rules: b.Rules, saved: b.Keyspaces, strays: straysOf(b)}
	p.Total.Store(b.Keys)
	if err := errors.Join(r.prepare(ctx, b), b.checkGap(), b.checkEncryption(), r.strays.check()); err != nil {
		return Restored{}, err
	}
	if o.Existing == bulk.Refuse {
		page, err := fetch(ctx, c, client.Range{Prefix: o.Prefix, Limit: 1, KeysOnly: true}, "")
		if err != nil {
			return Restored{}, err
		}
		if len(page.Items) > 0 {
			return Restored{}, ErrKeysExist
		}
	}
	if err := r.planKeyspaces(ctx, c, r.saved); err != nil {
		return Restored{}, err
	}
	if err := r.restoreRules(ctx, c); err != nil {
		return Restored{}, err
	}
	if err := r.createKeyspaces(ctx, c); err != nil {
		return Restored{}, err
	}
	n, err := bulk.Write(ctx, c, p, func(ctx context.Context, put func(client.Op) error) error { return r.produce(ctx, b, put) })
	out := Restored{Written: n.Written, Kept: n.Kept, Expired: r.expired, Rules: r.rulesSet, RulesRefused: r.rulesRefused, KeyspacesKept: r.keyspacesKept}
	if err == nil {
		err = r.openKeyspaces(ctx, c, &out)
	}
	if err != nil {
		return out, err
	}
	if out.Cluster, err = count(ctx, c, o.Prefix); err != nil {
		return out, err
	}
	if there := out.Written + out.Kept; out.Cluster < there-r.mortal {
		return out, fmt.Errorf("%d keys were restored, but the cluster has only %d: did a client delete keys meanwhile?", there, out.Cluster)
	}
	return out, nil
}

// prepare checks all files, and finds out what the changes have left.
func (r *restorer) prepare(ctx context.Context, b *Backup) error {
	var all error
	err := b.read(ctx, func(f part, data []byte, err error) error {
		if err == nil && f.after != 0 {
			var h header
			if h, err = f.unpack(data, r.note); h.Format >= formatRules {
				r.rules = h.Rules
			}
			// A follower without the private key cannot compare the names of keyspaces with those of the base.
			if h.Format == formatEncrypted && slices.EqualFunc(h.Keyspaces, r.saved, func(a, b Keyspace) bool { return bytes.Equal(a.Prefix, b.Prefix) }) {
				r.saved = h.Keyspaces
			}
		}
		all = errors.Join(all, err)
		return nil
	})
	return errors.Join(err, all)
}

func (r *restorer) note(l *line) error {
	r.progress.Total.Add(1)
	key := l.key()
	if !strings.HasPrefix(key, r.order.Prefix) {
		return nil
	}
	r.strays.note(l)
	switch l.Type {
	case client.EventDelete:
		r.latest[key] = outcome{}
	case client.EventTouch:
		r.latest[key] = outcome{version: l.Previous, expires: l.Expires}
	default:
		r.latest[key] = outcome{version: l.Version, expires: l.Expires}
	}
	return nil
}

// produce passes the keys of the backup to put.
func (r *restorer) produce(ctx context.Context, b *Backup, put func(client.Op) error) error {
	return b.read(ctx, func(f part, data []byte, err error) error {
		if err != nil {
			return err
		}
		_, err = f.unpack(data, func(l *line) error {
			op, ok := r.op(l)
			if !ok {
				r.progress.Done.Add(1)
				return nil
			}
			if k := r.keyspaceOf(op.Key); k != nil && (k.Stage != stageDropping || l.Revision != 0) {
				r.progress.Done.Add(1)
				return k.load(ctx, l, op)
			}
			return put(op)
		})
		return err
	})
}

// op returns the write that restores a key, and whether there is anything to restore.
func (r *restorer) op(l *line) (client.Op, bool) {
	op := client.PutOp(l.key(), l.value())
	op.ContentType, op.IfAbsent = l.ContentType, r.order.Existing == bulk.Keep
	expires := l.Expires
	if last, changed := r.latest[op.Key]; changed {
		if l.Version != last.version {
			return op, false
		}
		expires = last.expires
	}
	if !strings.HasPrefix(op.Key, r.order.Prefix) {
		return op, false
	}
	if !expires.IsZero() {
		// The cluster's clock may have been ahead of this machine's.
		if op.TTL = min(time.Until(expires), kv.TTLMax).Truncate(time.Millisecond); op.TTL <= 0 {
			r.expired++
			return op, false
		}
		r.mortal++
	} else if l.Lease != 0 {
		r.mortal++
	}
	return op, true
}

// count returns the number of keys with a prefix.
func count(ctx context.Context, c *client.Client, prefix string) (n int64, err error) {
	r := client.Range{Prefix: prefix, KeysOnly: true, PageItems: kv.ScanItemsMax}
	for cursor := ""; ; {
		page, err := fetch(ctx, c, r, cursor)
		if err != nil {
			return n, err
		}
		n += int64(len(page.Items))
		if cursor = page.Next; cursor == "" {
			return n, nil
		}
	}
}
