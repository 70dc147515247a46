package store

import (
	"cmp"
	"slices"

	"pgregory.net/rapid"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func (w *twin) sweep(args *kvpb.SweepArgs, v kv.Version) *kvpb.Result {
	if len(args.ExpireKeys) > 0 {
		return w.expireKeys(args, v)
	}
	left := int(cmp.Or(args.MaxItems, 1000))
	w.requestFloor = max(w.requestFloor, args.RequestFloorMs)
	w.horizon = max(w.horizon, min(kv.Version(args.RetainFromVersion), w.settled()))
	w.forget(args.Forget)
	res := &kvpb.Result{Status: kvpb.Status_STATUS_OK}

	type expiring struct {
		at  int64
		key string
	}
	var due []expiring
	for _, k := range w.sorted() {
		if cur, ok := w.newest(k); ok && cur.expires != 0 && cur.expires <= args.ExpireBeforeMs {
			due = append(due, expiring{cur.expires, k})
		}
	}
	slices.SortStableFunc(due, func(a, b expiring) int { return cmp.Compare(a.at, b.at) })
	n := min(left, len(due))
	left -= n
	res.More = n < len(due) && !slices.ContainsFunc(due[:n], func(d expiring) bool { return w.lockOn(d.key) })
	slices.SortFunc(due[:n], func(a, b expiring) int { return cmp.Compare(a.key, b.key) })
	for _, d := range due[:n] {
		if w.lockOn(d.key) {
			continue
		}
		cur, _ := w.newest(d.key)
		w.changes = append(w.changes, twinChange{version: v, key: d.key, deleted: true, prev: cur.version})
		w.set(d.key, twinVersion{version: v, deleted: true})
	}

	var old []*twinRequest
	for _, q := range w.requests {
		if q.id.IssuedMs < w.requestFloor {
			old = append(old, q)
		}
	}
	slices.SortFunc(old, func(a, b *twinRequest) int {
		return cmp.Or(cmp.Compare(a.id.IssuedMs, b.id.IssuedMs), cmp.Compare(a.id.Hi, b.id.Hi),
			cmp.Compare(a.id.Lo, b.id.Lo), cmp.Compare(a.id.Fingerprint, b.id.Fingerprint))
	})
	n = min(left, len(old))
	left -= n
	res.More = res.More || n < len(old)
	for _, q := range old[:n] {
		w.requests = slices.DeleteFunc(w.requests, func(r *twinRequest) bool { return r == q })
	}

	n = 0
	below := min(w.horizon, w.settled()+1)
	for n < len(w.changes) && w.changes[n].version < below && n < left {
		w.collect(w.changes[n])
		w.collected = max(w.collected, w.changes[n].version)
		n++
	}
	w.changes = w.changes[n:]
	res.More = res.More || len(w.changes) > 0 && w.changes[0].version < below
	return res
}

func (w *twin) expireKeys(args *kvpb.SweepArgs, v kv.Version) *kvpb.Result {
	for _, k := range w.sorted() {
		named := slices.ContainsFunc(args.ExpireKeys, func(key []byte) bool { return string(key) == k })
		if cur, ok := w.newest(k); named && ok && cur.expires != 0 && cur.expires <= args.ExpireBeforeMs && !w.lockOn(k) {
			w.changes = append(w.changes, twinChange{version: v, key: k, deleted: true, prev: cur.version})
			w.set(k, twinVersion{version: v, deleted: true})
		}
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK}
}

func (m *machine) genExpireKeys(t *rapid.T) *kvpb.Command {
	args := &kvpb.SweepArgs{ExpireBeforeMs: max(0, m.log.nowMs+rapid.Int64Range(-2000, 2000).Draw(t, "expire"))}
	for range rapid.IntRange(1, 8).Draw(t, "keys") {
		args.ExpireKeys = append(args.ExpireKeys, m.genKey(t))
	}
	return &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: args}
}
