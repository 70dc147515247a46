package store

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// twinOpen is what transactions over several shards have left in a twin.
type twinOpen struct {
	locks     map[string]*kvpb.Attempt // by key
	decisions []*kvpb.Attempt
	// While an attempt is decided: what it has locked in other shards, and the shard's own versions of
	// these keys.
	foreign []*kvpb.LockedKey
	hidden  map[string][]twinVersion
}

// settled returns the last version at which nothing can change any more.
func (w *twin) settled() kv.Version {
	settled := w.last
	for _, lock := range w.open.locks {
		settled = min(settled, kv.Version(lock.Keys[0].Lock)-1)
	}
	return settled
}

// recall returns the answer to a request that its id decides, nil if there is none.
func (w *twin) recall(q *kvpb.RequestID) *kvpb.Result {
	if q == nil {
		return nil
	}
	known, used := w.known(q)
	switch {
	case known != nil:
		res := proto.CloneOf(known.result)
		res.Replayed = true
		return res
	case used:
		return &kvpb.Result{Status: kvpb.Status_STATUS_REQUEST_MISMATCH}
	}
	return w.refuseIssued(q)
}

func (w *twin) wrongShard() *kvpb.Result {
	return &kvpb.Result{Status: kvpb.Status_STATUS_WRONG_SHARD, Descriptor_: w.desc, Sibling: w.shape.sibling}
}

// lockIn returns the first lock on a key in [start, end) that matches, nil if there is none. An empty
// end has no bound.
func (w *twin) lockIn(start, end string, matches func(*kvpb.LockedKey) bool) *kvpb.Attempt {
	for _, key := range slices.Sorted(maps.Keys(w.open.locks)) {
		if lock := w.open.locks[key]; key >= start && (end == "" || key < end) && matches(lock.Keys[0]) {
			return lock
		}
	}
	return nil
}

// lockAround returns a lock on a range that begins before a key and ends after it, nil if there is none.
func (w *twin) lockAround(key string, matches func(*kvpb.LockedKey) bool) *kvpb.Attempt {
	return w.lockIn("", key, func(k *kvpb.LockedKey) bool { return string(k.EndKey) > key && matches(k) })
}

func (w *twin) lockOn(key string) bool {
	return w.open.locks[key] != nil || w.lockAround(key, func(*kvpb.LockedKey) bool { return true }) != nil
}

// readable reports whether no transaction can write into [start, end) at or below a version.
func (w *twin) readable(start, end string, at kv.Version) bool {
	return w.lockIn(start, end, func(k *kvpb.LockedKey) bool { return k.Write && (at == 0 || k.Lock < uint64(at)) }) == nil
}

// lockedFor answers a write of a locked key, nil if none is locked.
func (w *twin) lockedFor(c *kvpb.Command, but *kvpb.RequestID, elsewhere map[string]bool) *kvpb.Result {
	others := func(k *kvpb.LockedKey) bool {
		return !elsewhere[string(k.Key)] && (but == nil || !proto.Equal(w.open.locks[string(k.Key)].Id, but))
	}
	for _, t := range c.Txns {
		var ranges [][2]string
		for _, g := range t.Guards {
			end := string(g.EndKey)
			if g.Kind != kvpb.GuardKind_GUARD_UNCHANGED {
				end = string(g.Key) + "\x00"
			}
			ranges = append(ranges, [2]string{string(g.Key), end})
		}
		for _, op := range append(slices.Clone(t.Then), t.Otherwise...) {
			end := string(op.Key) + "\x00"
			if op.Kind == kvpb.OpKind_OP_DELETE_RANGE {
				end = string(op.EndKey)
			}
			ranges = append(ranges, [2]string{string(op.Key), end})
		}
		for _, r := range ranges {
			lock := w.lockAround(r[0], others)
			if lock == nil && (r[1] == "" || r[0] < r[1]) {
				lock = w.lockIn(r[0], r[1], others)
			}
			if lock != nil {
				return &kvpb.Result{Status: kvpb.Status_STATUS_LOCKED, Attempt: lock}
			}
		}
	}
	return nil
}

func (w *twin) attempt(c *kvpb.Command, v kv.Version) *kvpb.Result {
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_LOCK:
		return w.lock(c.Attempt, v)
	case kvpb.CommandKind_COMMAND_UNLOCK:
		return w.unlock(c.Attempt, v)
	}
	if !w.owns(c.Attempt.Anchor) {
		return w.wrongShard()
	}
	res := w.decide(c, v)
	if d := w.decision(c.Attempt); d != nil {
		res = proto.CloneOf(res)
		res.Attempt = d
	}
	return res
}

func (w *twin) lock(at *kvpb.Attempt, v kv.Version) *kvpb.Result {
	keys := map[string]*kvpb.LockedKey{}
	for _, k := range at.Keys {
		if !w.owns(k.Key) || bytes.Compare(k.EndKey, w.desc.End) > 0 {
			return w.wrongShard()
		}
		one := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_UNCHANGED, Key: k.Key, EndKey: []byte(cmp.Or(string(k.EndKey), string(k.Key)+"\x00"))}
		if res := w.lockedFor(&kvpb.Command{Txns: []*kvpb.Txn{{Guards: []*kvpb.Guard{one}}}}, at.Id, nil); res != nil {
			return res
		}
		keys[string(k.Key)] = proto.CloneOf(k)
	}
	for _, r := range at.Keys {
		for key := range w.keys {
			if _, exists := w.newest(key); exists && r.All && key >= string(r.Key) && key < string(r.EndKey) {
				if keys[key] == nil {
					keys[key] = &kvpb.LockedKey{Key: []byte(key)}
				}
				keys[key].Write = true
			}
		}
	}
	out := &kvpb.Attempt{Id: at.Id}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		k := keys[key]
		if k.Lock = uint64(v); w.open.locks[key] != nil {
			k.Lock = w.open.locks[key].Keys[0].Lock
		}
		if len(k.EndKey) > 0 && !k.All {
			_, changed, _ := w.unchanged(&kvpb.Guard{Key: k.Key, EndKey: k.EndKey, Versions: []uint64{uint64(w.last)}}, versionMax)
			k.Changed, k.Horizon = uint64(changed), uint64(w.horizon)
		}
		if cur, ok := w.newest(key); ok && k.Read {
			k.Item = twinItem("", cur)
			k.Item.Key = nil
		} else if ok {
			k.Item = &kvpb.Item{Version: uint64(cur.version), ExpiresMs: cur.expires}
		}
		out.Keys = append(out.Keys, k)
	}
	for _, k := range out.Keys {
		w.open.locks[string(k.Key)] = &kvpb.Attempt{
			Id: at.Id, Anchor: at.Anchor, Coordinator: at.Coordinator,
			Keys: []*kvpb.LockedKey{{Key: k.Key, Lock: k.Lock, Write: k.Write, EndKey: k.EndKey}},
		}
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Attempt: out}
}

func (w *twin) decision(at *kvpb.Attempt) *kvpb.Attempt {
	i := slices.IndexFunc(w.open.decisions, func(d *kvpb.Attempt) bool {
		return proto.Equal(d.Id, at.Id) && bytes.Equal(d.Anchor, at.Anchor)
	})
	if i < 0 {
		return nil
	}
	return w.open.decisions[i]
}

func (w *twin) decide(c *kvpb.Command, v kv.Version) *kvpb.Result {
	at := c.Attempt
	if res := w.recall(c.Request); res != nil {
		return res
	}
	known, _ := w.known(at.Id)
	kept, old := w.decision(at) != nil, at.Id.IssuedMs < w.requestFloor
	ended := &kvpb.Result{Status: kvpb.Status_STATUS_ATTEMPT_ENDED, NowMs: w.now}
	switch {
	case len(c.Txns) == 0:
		if known == nil && !kept && !old {
			w.requests = append(w.requests, &twinRequest{id: at.Id, result: ended})
		}
		return &kvpb.Result{Status: kvpb.Status_STATUS_OK}
	case known != nil:
		res := proto.CloneOf(known.result)
		res.Replayed = true
		return res
	case kept:
		return &kvpb.Result{Status: kvpb.Status_STATUS_REQUEST_TOO_OLD, NowMs: w.now}
	case old:
		return ended
	}
	elsewhere := map[string]bool{}
	for _, k := range at.Keys {
		elsewhere[string(k.Key)] = true
		if k.Lock >= uint64(v) {
			return &kvpb.Result{Status: kvpb.Status_STATUS_REJECTED}
		}
	}
	// Whichever key comes first decides between the two refusals.
	for key, end := range namedRanges(c.Txns[0]) {
		one := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_UNCHANGED, Key: key, EndKey: end}
		single := string(end) == string(key)+"\x00"
		if single && elsewhere[string(key)] {
			continue
		}
		if single && !w.owns(key) || !w.covers(at.Keys, string(key), string(end)) {
			return w.wrongShard()
		}
		if res := w.lockedFor(&kvpb.Command{Txns: []*kvpb.Txn{{Guards: []*kvpb.Guard{one}}}}, at.Id, nil); res != nil {
			return res
		}
	}
	return w.commitAttempt(c, v)
}

// covers reports whether each key in [start, end) is the shard's or in a locked range. Only bounds of
// ranges can be the first that is not.
func (w *twin) covers(locked []*kvpb.LockedKey, start, end string) bool {
	known := func(key string) bool {
		return w.owns([]byte(key)) || slices.ContainsFunc(locked, func(k *kvpb.LockedKey) bool { return key >= string(k.Key) && key < string(k.EndKey) })
	}
	bounds := []string{start, string(w.desc.End)}
	for _, k := range locked {
		bounds = append(bounds, string(k.EndKey))
	}
	return !slices.ContainsFunc(bounds, func(key string) bool { return key >= start && key < end && !known(key) })
}

// commitAttempt evaluates the transaction with the locked keys in place of the shard's own, and takes
// what it has made of them out again.
func (w *twin) commitAttempt(c *kvpb.Command, v kv.Version) *kvpb.Result {
	at, own, before := c.Attempt, map[string][]twinVersion{}, slices.Clone(w.changes)
	for _, k := range at.Keys {
		own[string(k.Key)] = w.keys[string(k.Key)]
		delete(w.keys, string(k.Key))
		if i := k.Item; i != nil {
			w.keys[string(k.Key)] = []twinVersion{{version: kv.Version(i.Version), value: string(i.Value), contentType: i.ContentType, expires: i.ExpiresMs}}
		}
	}
	w.open.foreign, w.open.hidden = at.Keys, own
	txn := w.transaction(c.Txns[0], v)
	w.open.foreign, w.open.hidden = nil, nil
	res := &kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: []*kvpb.TxnResult{txn}}
	decision := &kvpb.Attempt{Id: at.Id, Anchor: at.Anchor, Version: uint64(v)}
	for _, change := range w.changes[len(before):] {
		if _, there := own[change.key]; !there {
			before = append(before, change)
		}
	}
	w.changes = before
	for _, k := range at.Keys {
		d := &kvpb.LockedKey{Key: k.Key, Lock: k.Lock}
		if h := w.keys[string(k.Key)]; len(h) > 0 && h[len(h)-1].version == v {
			d.Write = true
			if last := h[len(h)-1]; !last.deleted {
				d.Item = &kvpb.Item{Value: []byte(last.value), ContentType: last.contentType, ExpiresMs: last.expires}
			}
		} else if len(h) > 0 && h[len(h)-1].expires != k.Item.ExpiresMs {
			d.Write, d.Item = true, &kvpb.Item{Version: k.Item.Version, ExpiresMs: h[len(h)-1].expires}
		}
		decision.Keys = append(decision.Keys, d)
		w.keys[string(k.Key)] = own[string(k.Key)]
	}
	w.requests = append(w.requests, &twinRequest{id: at.Id, result: res})
	w.remember(c.Request, res)
	if txn.Version != 0 && len(at.Keys) > 0 {
		w.open.decisions = append(w.open.decisions, decision)
	}
	return res
}

func (w *twin) unlock(at *kvpb.Attempt, v kv.Version) *kvpb.Result {
	for _, k := range at.Keys {
		if !w.owns(k.Key) {
			return w.wrongShard()
		}
	}
	if at.Version >= uint64(v) {
		return &kvpb.Result{Status: kvpb.Status_STATUS_REJECTED}
	}
	for _, k := range at.Keys {
		key := string(k.Key)
		lock := w.open.locks[key]
		if lock == nil || !proto.Equal(lock.Id, at.Id) || lock.Keys[0].Lock != k.Lock {
			continue
		}
		delete(w.open.locks, key)
		cur, exists := w.newest(key)
		if !k.Write || !exists && k.Item == nil {
			continue
		}
		if i := k.Item; i != nil && i.Version != 0 {
			if kv.Version(i.Version) == cur.version && i.ExpiresMs != cur.expires {
				cur.expires = i.ExpiresMs
				w.set(key, cur)
				w.changes = append(w.changes, twinChange{version: kv.Version(at.Version), key: key, touched: true, prev: cur.version})
			}
			continue
		}
		tv := twinVersion{version: kv.Version(at.Version), deleted: k.Item == nil}
		if i := k.Item; i != nil {
			tv.value, tv.contentType, tv.expires = string(i.Value), i.ContentType, i.ExpiresMs
		}
		w.set(key, tv)
		w.changes = append(w.changes, twinChange{version: tv.version, key: key, deleted: tv.deleted, prev: cur.version})
	}
	slices.SortFunc(w.changes, byVersion)
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK}
}

func byVersion(a, b twinChange) int {
	return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.key, b.key))
}

func (w *twin) forget(attempts []*kvpb.Attempt) {
	for _, at := range attempts {
		w.open.decisions = slices.DeleteFunc(w.open.decisions, func(d *kvpb.Attempt) bool { return d == w.decision(at) })
	}
}
