package store

import (
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// changesMax bounds the entries of the change index that one request looks at.
	changesMax = 10000
	// changeBytes is what a change counts beside its key and value.
	changeBytes = 64
)

// tail answers with the changes of a range above a version. Every view is closed
// through its settled version: versions grow along the log, and transactions write above their locks.
// So the answer holds on any replica, however old its view is.
func (v view) tail(t *kvpb.Tail, resp *kvpb.ReadResponse) (err error) {
	settled := v.settled()
	resp.Through = max(t.After, uint64(settled))
	resp.ThroughRevision = v.ks.revision
	if kv.Version(t.After) < v.floors.collected {
		resp.Status, resp.Through = kvpb.Status_STATUS_VERSION_TOO_OLD, uint64(v.floors.collected)
		resp.Detail = fmt.Sprintf("changes up to version %d were collected", v.floors.collected)
		return nil
	}
	if t.After >= uint64(settled) {
		return nil
	}
	m, err := openDue(sameView{v.it}, v.indexSources(tableChanges), tableChanges, t.After+1, uint64(settled)+1)
	if err != nil {
		return err
	}
	defer func() { err = closeWith(m, err) }()
	left, last, revision := int(t.LimitBytes), uint64(0), int64(0)
	for looked, ok := 0, m.First(); ok; looked, ok = looked+1, m.Next() {
		version, key, parsed := parseIndexKey(m.Key())
		if !parsed {
			return errChecksum
		}
		if version != last && looked > 0 && (left <= 0 || looked >= changesMax) {
			resp.Through, resp.ThroughRevision = last, revision
			return nil
		}
		last = version
		wanted := kv.Span{Start: t.Start, End: t.End}.Contains(key)
		if !wanted && !v.isKeyspace() {
			continue
		}
		content, err := m.content()
		if err != nil {
			return err
		}
		entry, err := decodeChange(content)
		if err != nil {
			return err
		}
		if revision = entry.revision; !wanted || entry.touched && !t.Touches {
			continue
		}
		c, err := v.change(entry, slices.Clone(key), kv.Version(version), t.KeysOnly)
		if err != nil {
			return err
		}
		resp.Changes = append(resp.Changes, c)
		left -= changeBytes + len(key) + len(c.Item.Value)
		if t.Previous && entry.prevVersion != 0 && !entry.touched && int(entry.prevBytes) <= left {
			if c.PreviousItem, err = v.get(key, dataKey(nil, v.spaceOf(key), key, entry.prevVersion)); err != nil {
				return err
			}
			left -= changeBytes + len(key) + int(entry.prevBytes)
		}
	}
	return m.Error()
}

// change returns an entry of the change index with the value that was written. It takes over the
// key. The value still exists: it is collected after the entry (S7).
func (v view) change(entry changeEntry, key []byte, version kv.Version, keysOnly bool) (c *kvpb.Change, err error) {
	c = &kvpb.Change{Deleted: entry.deleted, Touched: entry.touched, Previous: uint64(entry.prevVersion)}
	if entry.deleted || keysOnly {
		c.Item = &kvpb.Item{Key: key, Version: uint64(version), Revision: entry.revision}
		return c, nil
	}
	written := version
	if entry.touched {
		written = entry.prevVersion
	}
	if c.Item, err = v.get(key, dataKey(nil, v.spaceOf(key), key, written)); err != nil {
		return nil, err
	}
	if c.Item.GetVersion() != uint64(written) {
		return nil, errChecksum // the index and the records do not agree
	}
	if entry.touched {
		c.Item = &kvpb.Item{Key: key, Version: uint64(version), ExpiresMs: c.Item.ExpiresMs}
	}
	return c, nil
}
