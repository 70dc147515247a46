package store

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// head is the newest state of a key. The zero head is an absent key; a
// tombstone is absent too, so that nothing depends on whether it was collected
// already (S3).
type head struct {
	version   kv.Version
	expiresMs int64
	valueLen  int
	// content is the record as appendRecord made it, after room for a checksum; nil where only
	// the engine has it. It is valid during one Apply call.
	content []byte
	revised *revised // in a keyspace
}

func (h *head) exists() bool { return h.version != 0 }

// touched is a key in a transaction: what it was before, and what it is now.
type touched struct {
	key    []byte
	base   *head // in recordApplier.heads
	now    head
	dirty  bool
	loaded int64 // OP_LOAD: the revision that the keyspace must reach
	// elsewhere is what a decision says about the key, if another shard has locked it.
	elsewhere *kvpb.LockedKey
}

// overlay holds the keys that one transaction has touched.
type overlay struct {
	list  []*touched
	index map[string]*touched // only once the list is long
	// ranges are those that the transaction has locked in other shards.
	ranges []*kvpb.LockedKey

	// In a keyspace:
	leases   map[int64]*heldLease
	held     map[*kvpb.Op]bool // whether the guards of a nested transaction held
	compact  int64             // the compacted revision that it asks for
	compared int               // keys in the ranges that it has compared
	writable []*kvpb.KeyRange  // see kvpb.Txn
}

// overlayIndexFrom is the length from which the list has an index.
const overlayIndexFrom = 12

func (o *overlay) reset() {
	clear(o.list)
	*o = overlay{list: o.list[:0]}
}

func (o *overlay) find(key []byte) *touched {
	if o.index != nil {
		return o.index[string(key)]
	}
	for _, t := range o.list {
		if string(t.key) == string(key) {
			return t
		}
	}
	return nil
}

func (o *overlay) add(t *touched) {
	o.list = append(o.list, t)
	if len(o.list) < overlayIndexFrom {
		return
	}
	if o.index == nil {
		o.index = make(map[string]*touched, 2*len(o.list))
		for _, old := range o.list {
			o.index[string(old.key)] = old
		}
		return
	}
	o.index[string(t.key)] = t
}

// recordApplier reads and writes the records of keys.
//
// A command must see the writes of earlier commands in its batch, but a batch that can be read is
// slower to fill. So a key is looked up in four layers, from the newest to the oldest:
//
//  1. The overlay has the changes of the current transaction. A refused transaction leaves no trace,
//     because only commitTxn passes them on, to the batch and to layer 2.
//  2. heads has every key that this batch has looked up or written.
//  3. The cache has keys as earlier batches left them. It gets the heads after the batch is committed.
//  4. The engine has everything from before this batch.
//
// Only commands that walk over ranges or the rows of a keyspace need an indexed batch.
type recordApplier struct {
	*applyBatch
	it    engine.Iterator      // over the engine as it was before the call; nil until needed
	heads map[string]*keptHead // the newest records of keys, as this batch leaves them
	cache *headCache           // and as earlier calls left them
	arena arena                // contents of records, until the call ends
}

// touch returns a key of the transaction in the state that earlier operations left.
func (a *recordApplier) touch(key []byte) (*touched, error) {
	if t := a.txn.find(key); t != nil {
		return t, nil
	}
	h, err := a.head(key)
	if err != nil {
		return nil, err
	}
	t := &touched{key: key, base: h, now: *h}
	a.txn.add(t)
	return t, nil
}

// keptHead is the newest state of a key, and its place in the cache. It is looked up once, because a
// split in the same call may give the key to another shard.
type keptHead struct {
	head
	place headPlace
}

// head returns the newest state of a key, including changes by earlier transactions.
func (a *recordApplier) head(key []byte) (*head, error) {
	if h := a.heads[string(key)]; h != nil {
		return &h.head, nil
	}
	space := a.st.spaceOf(key)
	a.kbuf = dataKey(a.kbuf[:0], space, key, 0)
	h := &keptHead{place: a.cache.place(a.kbuf)}
	if !a.cache.get(h.place, &h.head) {
		if err := a.seekHead(key, &h.head); err != nil {
			return nil, err
		}
	}
	a.heads[string(key)] = h
	return &h.head, nil
}

// headContentMax is the size up to which a record is copied when its key is looked up; larger
// ones are read again when the value is needed.
const headContentMax = 1 << 10

// seekHead reads a key's newest state from the engine as it was before the call.
func (a *recordApplier) seekHead(key []byte, h *head) error {
	content, v, err := a.seekContent(key)
	if err != nil || content == nil {
		return err
	}
	rec, err := decodeRecord(content)
	if err != nil || rec.tombstone {
		return err
	}
	h.version, h.expiresMs, h.valueLen = v, rec.expiresMs, len(rec.value)
	if rec.revision != 0 {
		r := rec.revised
		h.revised = &r
	}
	if len(content) <= headContentMax {
		h.content = append(append(a.arena.alloc(checksumBytes+len(content)), 0, 0, 0, 0), content...)
	}
	return nil
}

// seekContent returns the newest record of a key in the engine, verified; nil if there is none.
// It is valid until the iterator moves.
func (a *recordApplier) seekContent(key []byte) ([]byte, kv.Version, error) {
	if a.it == nil {
		it, err := a.eng.NewIter(a.st.lower, a.st.upper)
		if err != nil {
			return nil, 0, err
		}
		a.it = it
	}
	a.kbuf = dataKey(a.kbuf[:0], a.st.spaceOf(key), key, versionMax)
	prefix := a.kbuf[:len(a.kbuf)-versionBytes]
	if !a.it.SeekPrefixGE(a.kbuf) {
		return nil, 0, a.it.Error()
	}
	found := a.it.Key()
	if splitKey(found) != len(prefix) || string(found[:len(prefix)]) != string(prefix) {
		return nil, 0, nil
	}
	value, err := a.it.Value()
	if err != nil {
		return nil, 0, err
	}
	content, err := unseal(found, value)
	return content, versionOf(found), err
}

// record returns the record of a key that exists.
func (a *recordApplier) record(t *touched) (record, error) {
	content := t.now.content
	if content == nil {
		// What this call has put has its content, so the newest of before the call is
		// the one.
		found, v, err := a.seekContent(t.key)
		if err != nil {
			return record{}, err
		}
		if found == nil || v != t.now.version {
			return record{}, errChecksum
		}
		content = append(make([]byte, checksumBytes, checksumBytes+len(found)), found...)
		t.now.content = content
	}
	return decodeRecord(content[checksumBytes:])
}

// put makes a key exist at a version.
func (a *recordApplier) put(t *touched, v kv.Version, expiresMs int64, contentType string, value []byte) {
	buf := a.arena.alloc(checksumBytes + recordBytesMax(contentType, value))
	t.now = head{
		version:   v,
		expiresMs: expiresMs,
		valueLen:  len(value),
		content:   appendRecord(append(buf, 0, 0, 0, 0), expiresMs, contentType, value),
	}
	t.dirty = true
}

// putRevised is put for a key that has revisions, unless r is nil.
func (a *recordApplier) putRevised(t *touched, v kv.Version, expiresMs int64, contentType string, value []byte, r *revised) {
	if r == nil {
		a.put(t, v, expiresMs, contentType, value)
		return
	}
	buf := a.arena.alloc(checksumBytes + revisedBytesMax + recordBytesMax(contentType, value))
	content := appendRevised(append(buf, 0, 0, 0, 0), r, expiresMs, contentType, value)
	t.now, t.dirty = head{version: v, expiresMs: expiresMs, valueLen: len(value), content: content, revised: r}, true
}

// setExpiry changes only when a key that exists expires. It keeps its version.
func (a *recordApplier) setExpiry(t *touched, expiresMs int64) error {
	rec, err := a.record(t)
	if err == nil {
		a.putRevised(t, t.now.version, expiresMs, string(rec.contentType), rec.value, t.now.revised)
	}
	return err
}

// keepsVersion reports whether the transaction has changed nothing of the key but its expiry.
func (t *touched) keepsVersion() bool { return t.now.exists() && t.now.version == t.base.version }

// remove makes a key absent.
func (t *touched) remove() {
	t.now = head{}
	t.dirty = true
}

// item returns a key as the answer to an OP_GET; the result outlives the call.
func (a *recordApplier) item(t *touched) (*kvpb.Item, error) {
	rec, err := a.record(t)
	if err != nil {
		return nil, err
	}
	return newItem(slices.Clone(t.key), t.now.version, rec), nil
}

// commitTxn writes the changes of a transaction at its version and reports whether there were
// any. Changes of keys in other shards are added to the decision.
func (a *recordApplier) commitTxn(v kv.Version) bool {
	if a.st.isKeyspace() {
		a.revise(v)
	}
	wrote := false
	for _, t := range a.txn.list {
		if !t.dirty || !t.base.exists() && !t.now.exists() || t.keepsVersion() && t.now.expiresMs == t.base.expiresMs {
			continue
		}
		if t.elsewhere != nil {
			t.elsewhere.Write, t.elsewhere.Item = true, t.written()
		} else {
			a.write(t, v)
			*t.base = t.now
		}
		wrote = true
	}
	return wrote
}

// count changes the counters by what happened to a key.
func (a *applyBatch) count(key []byte, keys, size int64) {
	a.st.counters.keys += keys
	a.st.counters.bytes += size
	if p := &a.st.prepared; p.index != 0 && bytes.Compare(key, p.key) >= 0 {
		p.right.keys += keys
		p.right.bytes += size
	}
}

// write adds one changed key to the batch: the record, its place in the change
// index, and its expiry.
func (a *recordApplier) write(t *touched, v kv.Version) {
	st, space := &a.st, a.st.spaceOf(t.key)
	change := changeEntry{prevVersion: t.base.version, prevBytes: uint64(t.base.valueLen)}
	if t.keepsVersion() {
		change = changeEntry{touched: true, prevVersion: t.base.version}
		a.kbuf = dataKey(a.kbuf[:0], space, t.key, t.base.version) // the record itself changes
		a.setSealed(a.kbuf, t.now.content)
	} else {
		a.kbuf = dataKey(a.kbuf[:0], space, t.key, v)
		if change.deleted = !t.now.exists(); change.deleted {
			a.vbuf = append(a.vbuf[:0], 0, 0, 0, 0, recordTombstone)
			a.setSealed(a.kbuf, a.vbuf)
		} else {
			a.setSealed(a.kbuf, t.now.content)
			a.count(t.key, 1, int64(len(t.key)+t.now.valueLen))
		}
		if t.base.exists() {
			a.count(t.key, -1, 0)
		}
	}
	change.revision = st.ks.revision
	st.churn.superseded += change.supersededBytes(t.key)
	a.kbuf = indexKey(a.kbuf[:0], space, tableChanges, uint64(v), t.key)
	a.vbuf = appendChange(append(a.vbuf[:0], 0, 0, 0, 0), change)
	a.setSealed(a.kbuf, a.vbuf)
	if t.base.expiresMs == t.now.expiresMs {
		return
	}
	if t.base.expiresMs != 0 {
		a.kbuf = indexKey(a.kbuf[:0], space, tableExpiry, uint64(t.base.expiresMs), t.key)
		a.batch.Delete(a.kbuf)
	}
	if t.now.expiresMs != 0 {
		a.kbuf = indexKey(a.kbuf[:0], space, tableExpiry, uint64(t.now.expiresMs), t.key)
		a.setSealed(a.kbuf, append(a.vbuf[:0], 0, 0, 0, 0))
		st.floors.expireFrom = min(st.floors.expireFrom, t.now.expiresMs)
	}
}
