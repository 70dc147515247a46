package store

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/quorate-db/quorate/internal/invariants"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	sweepItemsDefault = 1000
	sweepItemsMax     = 10000
	// skippedMax bounds how many entries of other replicas a search for due entries passes
	// repeatedly.
	skippedMax = 1000
)

// sweepApplier removes expired keys, old versions, and the contents of a dropped keyspace.
type sweepApplier struct {
	*applyBatch
	records  *recordApplier
	requests *requestApplier
	locks    *lockApplier
}

// sweep applies COMMAND_SWEEP: first what has expired, then request ids, then old
// versions, as far as its bound allows. Floors rise at once, even where the work
// below them is not finished, so nothing is ever seen half collected.
func (a *sweepApplier) sweep(args *kvpb.SweepArgs, v kv.Version) (*kvpb.Result, error) {
	if len(args.ExpireKeys) > 0 {
		return &kvpb.Result{Status: kvpb.Status_STATUS_OK}, a.expireKeys(args.ExpireKeys, args.ExpireBeforeMs, v)
	}
	left := sweepItemsDefault
	if args.MaxItems > 0 {
		left = int(min(args.MaxItems, sweepItemsMax))
	}
	f := &a.st.floors
	f.requestFloor = max(f.requestFloor, args.RequestFloorMs)
	if err := a.forget(args.Forget); err != nil {
		return nil, err
	}
	var more [5]bool
	var err error
	if more[3], err = a.raiseHorizon(min(kv.Version(args.RetainFromVersion), a.st.settled()), args.PassNewest, left); err != nil {
		return nil, err
	}
	if more[4], err = a.sweepDropped(v, &left); err != nil {
		return nil, err
	}
	if more[0], err = a.sweepExpired(args.ExpireBeforeMs, v, &left); err != nil {
		return nil, err
	}
	if more[1], err = a.requests.sweepRequests(&left); err != nil {
		return nil, err
	}
	if more[2], err = a.sweepVersions(&left); err != nil {
		return nil, err
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK, More: more != [len(more)]bool{}}, nil
}

// dueEntry is an index entry for a sweep to process. It owns its slices.
type dueEntry struct {
	n       uint64 // time or version
	key     []byte // what follows in the index
	full    []byte // the whole engine key
	content []byte
}

// collectDue returns the replica's entries of an index table in [from, below), at most *left of
// them, and reduces *left. next is where the following sweep must start; more reports whether
// it would find something immediately.
func (a *sweepApplier) collectDue(table byte, from, below uint64, left *int) (out []dueEntry, next uint64, more bool, err error) {
	m, err := openDue(a.newest(), a.st.indexSources(table), table, from, below)
	if err != nil {
		return nil, 0, false, err
	}
	defer func() { err = closeWith(m, err) }()
	for ok := m.First(); ok; ok = m.Next() {
		n, key, parsed := parseIndexKey(m.Key())
		if !parsed {
			return nil, 0, false, errChecksum
		}
		if *left == 0 {
			return out, n, true, nil
		}
		content, err := m.content()
		if err != nil {
			return nil, 0, false, err
		}
		*left--
		d := dueEntry{n: n, full: append([]byte(nil), m.Key()...), content: append([]byte(nil), content...)}
		d.key = d.full[len(d.full)-len(key):]
		out = append(out, d)
	}
	return out, below, false, m.Error()
}

// openDue opens a walk over the entries of a table in [from, below).
func openDue(src iterSource, sources []source, table byte, from, below uint64) (*merged, error) {
	return openMerged(src, sources, table, binary.BigEndian.AppendUint64(nil, from), binary.BigEndian.AppendUint64(nil, below))
}

// forget removes decisions (protocols.md rule 20: decisions outlast their locks).
func (a *sweepApplier) forget(attempts []*kvpb.Attempt) error {
	for _, at := range attempts {
		if !a.st.owns(at.Anchor) {
			continue
		}
		key := decisionKey(nil, a.st.spaceOf(at.Anchor), at)
		kept, err := a.decision(key)
		if err != nil {
			return err
		}
		if kept != nil {
			a.batch.Delete(key)
			a.st.decisions--
		}
	}
	return nil
}

// sweepExpired deletes the keys whose expiry is at or below a time, at version v. It skips locked
// keys, and the next sweep begins with the first of them.
func (a *sweepApplier) sweepExpired(beforeMs int64, v kv.Version, left *int) (more bool, err error) {
	below := uint64(beforeMs) + 1
	f := &a.st.floors
	if below <= uint64(f.expireFrom) {
		return false, nil
	}
	found, next, more, err := a.collectDue(tableExpiry, uint64(f.expireFrom), below, left)
	if err != nil {
		return false, err
	}
	defer a.txn.reset()
	for _, d := range found {
		lock, err := a.locks.lockIn(d.key, keyAfter(d.key), nil)
		if err != nil {
			return false, err
		}
		if lock != nil {
			next, more = min(next, d.n), false // not again before the next regular sweep
			continue
		}
		t, err := a.records.touch(d.key)
		if err != nil {
			return false, err
		}
		if !t.now.exists() || uint64(t.now.expiresMs) != d.n {
			return false, errChecksum // the index and the record do not agree
		}
		t.remove()
	}
	a.records.commitTxn(v)
	f.expireFrom = int64(min(next, math.MaxInt64))
	return more, nil
}

// sweepVersions collects versions that were superseded below the horizon, and the tombstones
// that superseded them. It reads only the change index (S7). Reads in [v, w) see a version v
// that was superseded at w, so once w is below the horizon, no read may ask for it. A tombstone
// below the horizon hides nothing at that point: what it superseded is collected with it, and
// sweeps proceed in order of versions.
func (a *sweepApplier) sweepVersions(left *int) (more bool, err error) {
	f := &a.st.floors
	below := min(f.horizon, a.st.settled()+1) // after a merge, a lock may be older than the horizon
	if below <= f.changeFrom {
		return false, nil
	}
	found, next, more, err := a.collectDue(tableChanges, uint64(f.changeFrom), uint64(below), left)
	if err != nil {
		return false, err
	}
	for _, d := range found {
		space := a.st.spaceOf(d.key)
		change, err := decodeChange(d.content)
		if err != nil {
			return false, err
		}
		if invariants.Enabled && kv.Version(d.n) >= f.horizon {
			invariants.Violated("S6", "collecting the change at %d, but the horizon is %d", d.n, f.horizon)
		}
		if change.prevVersion != 0 && !change.touched {
			a.kbuf = dataKey(a.kbuf[:0], space, d.key, change.prevVersion)
			a.batch.Delete(a.kbuf)
			a.count(d.key, 0, -change.supersededBytes(d.key))
			a.st.churn.swept += change.supersededBytes(d.key)
		}
		if change.deleted {
			a.kbuf = dataKey(a.kbuf[:0], space, d.key, kv.Version(d.n))
			a.batch.Delete(a.kbuf)
			a.st.churn.tombstones++
		}
		a.batch.Delete(d.full)
		f.collected = max(f.collected, kv.Version(d.n))
	}
	f.changeFrom = kv.Version(next)
	return more, nil
}

// SweepPolicy sets what may be collected. With a zero field, it is kept for ever.
type SweepPolicy struct {
	RequestFloorMs int64         // requests whose date is below are forgotten
	History        time.Duration // how long superseded versions are kept
	MaxItems       uint32        // bound of one sweep; 0 = a default
	// Forget are decisions of the shard. No lock that they name may be left.
	Forget []*kvpb.Attempt
}

// SweepCommand returns the command that removes what is due at nowMs, and whether anything is.
// It reads the head of three indexes and may be called every second. The command uses one
// version. In a keyspace it may be the COMMAND_KEYSPACE that ends a recovery or a drop.
func (r *Replica) SweepCommand(nowMs int64, p SweepPolicy) (*kvpb.Command, bool) {
	if err := r.db.enter(); err != nil {
		return nil, false
	}
	defer r.db.leave()
	v, err := r.view()
	if err != nil {
		r.log.Warn("cannot search for due entries", "error", err)
		return nil, false
	}
	defer v.it.Close()
	if v.frozen.index != 0 {
		return nil, false
	}
	if c := v.nextStage(); c != nil {
		return c, true
	}
	args := &kvpb.SweepArgs{MaxItems: p.MaxItems, Forget: p.Forget}
	any := len(p.Forget) > 0 || v.stage() == kvpb.KeyspaceStage_STAGE_DROPPING
	first := func(sources []source, table byte, from, below uint64) bool {
		if below <= from || err != nil {
			return false
		}
		var found bool
		found, err = anyDue(sameView{v.it}, sources, table, from, below)
		any = any || found
		return found
	}
	if first(v.indexSources(tableExpiry), tableExpiry, uint64(v.floors.expireFrom), uint64(max(nowMs, 0))+1) {
		args.ExpireBeforeMs = nowMs
	}
	if floor := p.RequestFloorMs; floor > 0 &&
		first(v.homeSources(tableByIssued), tableByIssued, uint64(v.floors.requestFrom), uint64(floor)) {
		args.RequestFloorMs = floor
	}
	if from := nowMs - max(p.History.Milliseconds(), v.desc.Keyspace.GetHistoryMs()); p.History > 0 && from > 0 && err == nil {
		horizon := min(kv.VersionAt(from), v.settled())
		var kept rounded
		kept, err = roundHorizon(sameView{v.it}, v.state, horizon, 1)
		if !v.isKeyspace() && v.locked == 0 && kv.VersionAt(from) > horizon {
			kept.horizon++ // the last write is due too. This sweep takes a version, so that the next can pass it.
		}
		if v.isKeyspace() {
			kept.horizon = max(kept.horizon, v.floors.horizon) // it may have passed the newest revision
		}
		if len(kept.rows) > 0 || first(v.indexSources(tableChanges), tableChanges, uint64(v.floors.changeFrom), uint64(kept.horizon)) {
			any = true
			args.RetainFromVersion = uint64(horizon)
		}
	}
	if err != nil {
		r.log.Warn("cannot search for due entries", "error", err)
		return nil, false
	}
	if !any {
		return nil, false
	}
	return &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: args}, true
}

// anyDue reports whether a sweep of [from, below) would find something, or would
// have so much to skip that the next look had better begin behind it.
func anyDue(src iterSource, sources []source, table byte, from, below uint64) (bool, error) {
	m, err := openDue(src, sources, table, from, below)
	if err != nil {
		return false, err
	}
	found := m.First()
	return found || m.skipped > skippedMax, closeWith(m, m.Error())
}
