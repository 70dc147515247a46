package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/quorate-db/quorate/store/engine"
)

// The engine frees the space of a deleted key when a compaction happens to bring the key and its
// deletion together, and compactions happen only while there are writes. A Reclaimer therefore
// divides the database into regions, estimates the waste in each, and compacts those that have much.
const (
	// A region is compacted when 1/wasteShare of it is waste, or 1/wasteShareUrgent on a full disk.
	wasteShare       = 7
	wasteShareUrgent = 50
	// wasteBytesMin is the least waste for which a region is compacted. wasteTotalMin is the least in
	// the whole database, unless the disk is full.
	wasteBytesMin = 256 << 10
	wasteTotalMin = 8 << 20
	// recordOverheadBytes and requestBytes are about what a record takes on disk in addition to its key
	// and value, and what a remembered request takes.
	recordOverheadBytes = 24
	requestBytes        = 128
	// A collected tombstone takes little space, but slows every walk over its range until it is compacted. From
	// tombstonesMin on, each counts as tombstoneBytes of waste. The compaction waits until a round has added less
	// than 1/tombstonesSettled of them.
	tombstonesMin     = 2048
	tombstoneBytes    = 1 << 10
	tombstonesSettled = 10
	// sweepsEnded is how long after a replica's last collection of versions none is expected.
	sweepsEnded = 10 * time.Second
	// reclaimSpell is after how long Reclaim begins no further region, so that the figures stay fresh.
	reclaimSpell = 5 * time.Second
)

// churn counts the bytes of versions since a replica was opened or restored. It is not stored, and
// differs between replicas.
type churn struct {
	superseded int64 // that became history
	swept      int64 // that were collected
	tombstones int64 // how many of those were collected
}

// Usage is what the data of all replicas of a node consists of, in bytes.
type Usage struct {
	Live    int64 // current keys and values, before compression
	History int64 // superseded and deleted ones that are still retained, before compression
	// Reclaimable estimates the disk space of what was collected or moved away, and is not free yet.
	Reclaimable int64
}

// Reclaimer measures the data of a database and frees the space of deleted data. It changes no
// replica's state. One goroutine at a time may use it.
type Reclaimer struct {
	db       *DB
	accounts map[*Replica]*spaceAccount
	regions  []region         // as of the last Measure
	left     map[string]int64 // by the start of a region without records: the excess that compaction left

	// An open image keeps compactions from freeing data, in all shards. Such compactions are repeated once
	// the images in pinning are closed.
	pinning []*image
	pinned  map[string]bool // the keys of left that this applies to
}

// spaceAccount is what a Reclaimer knows of a replica's range while the range and its spaces stay the same.
type spaceAccount struct {
	generation, space uint64
	history           int64 // the bytes of history when the churn was zero
	freed             int64 // the churn's swept bytes whose space is free
	tried             int64 // the same, with those that were compacted while an image was open
	swept             int64 // the churn's swept bytes at the last Measure
	sweptAt           time.Time

	// The churn's tombstones, as in freed, tried and swept.
	tombstones struct{ freed, tried, swept int64 }
}

// region is a part of the database that is compacted as a whole.
type region struct {
	spans       []span
	disk, waste int64
	pinned      int64         // further waste, which images keep
	tombstones  int64         // that are worth a compaction
	account     *spaceAccount // nil if the region holds no replica's records
	expected    int64         // its size without waste
}

type span struct{ lower, upper []byte }

// NewReclaimer returns a Reclaimer for db.
func NewReclaimer(db *DB) *Reclaimer {
	return &Reclaimer{db: db, accounts: map[*Replica]*spaceAccount{}, left: map[string]int64{}, pinned: map[string]bool{}}
}

// Measure returns the current usage. After a replica was opened or has changed its range, Measure
// reads that replica's change index once. Otherwise it reads only the indexes of tables.
func (c *Reclaimer) Measure(ctx context.Context) (Usage, error) {
	if err := c.db.enter(); err != nil {
		return Usage{}, err
	}
	defer c.db.leave()
	c.db.mu.Lock()
	replicas := slices.Collect(maps.Values(c.db.replicas))
	c.db.mu.Unlock()
	maps.DeleteFunc(c.accounts, func(r *Replica, _ *spaceAccount) bool { return !slices.Contains(replicas, r) })
	c.retryPinned()

	var u Usage
	var errs []error // a damaged replica must not keep the space of others from being freed
	c.regions = c.regions[:0]
	for _, r := range replicas {
		if err := c.measureReplica(ctx, r, &u); !errors.Is(err, ErrClosed) {
			errs = append(errs, err)
		}
	}
	errs = append(errs, c.measureRest())
	for _, g := range c.regions {
		u.Reclaimable += g.waste + g.pinned
	}
	return u, errors.Join(errs...)
}

// retryPinned makes the waste that images have kept due again, once those images are closed.
func (c *Reclaimer) retryPinned() {
	if len(c.pinning) == 0 || slices.ContainsFunc(c.pinning, c.db.images.has) {
		return
	}
	for _, a := range c.accounts {
		a.tried, a.tombstones.tried = a.freed, a.tombstones.freed
	}
	for start := range c.pinned {
		delete(c.left, start)
	}
	c.pinning = nil
	clear(c.pinned)
}

// measureReplica adds a replica's records to the usage and to the regions.
func (c *Reclaimer) measureReplica(ctx context.Context, r *Replica, u *Usage) (err error) {
	st := r.current.Load()
	a := c.accounts[r]
	fresh := a == nil || a.generation != st.desc.Generation || a.space != st.pieces[0].space
	if fresh {
		if st, a, err = r.openAccount(ctx); a == nil {
			u.Live += r.current.Load().counters.bytes
			return err
		}
		c.accounts[r] = a
	}
	history := min(max(a.history+st.churn.superseded-st.churn.swept, 0), st.counters.bytes)
	u.Live, u.History = u.Live+st.counters.bytes-history, u.History+history

	g := region{account: a, expected: st.counters.bytes + st.counters.keys*recordOverheadBytes}
	for i := range st.pieces {
		lower, upper := st.pieces[i].dataBounds()
		g.spans = append(g.spans, span{lower, upper})
	}
	if g.disk, err = c.diskBytes(g.spans); err != nil {
		return err
	}
	excess := max(g.disk-g.expected, 0)
	if fresh { // what was swept earlier shows only as excess
		a.freed = st.churn.swept - excess
		a.tried = a.freed
	}
	if a.swept != st.churn.swept {
		a.swept, a.sweptAt = st.churn.swept, time.Now()
	}
	g.waste = g.wasteOf(a.swept - a.tried)
	g.pinned = g.wasteOf(a.swept-a.freed) - g.waste

	pending, added := st.churn.tombstones-a.tombstones.tried, st.churn.tombstones-a.tombstones.swept
	if pending >= tombstonesMin && added < pending/tombstonesSettled {
		g.tombstones = pending
	}
	a.tombstones.swept = st.churn.tombstones
	c.regions = append(c.regions, g)
	return nil
}

// wasteOf estimates the disk space that swept bytes take in a replica's region. Their share is too high if
// compactions have freed some of them, as they do while writes go on. The excess is too low if the data
// compresses well.
func (g *region) wasteOf(swept int64) int64 {
	if swept <= 0 {
		return 0
	}
	share := int64(float64(g.disk) * float64(swept) / float64(swept+g.expected))
	if time.Since(g.account.sweptAt) < sweepsEnded {
		return min(share, max(g.disk-g.expected, 0))
	}
	return share
}

// openAccount adds up a replica's history, and returns the state that it read. It returns nil if a
// commit came in between.
func (r *Replica) openAccount(ctx context.Context) (st *state, a *spaceAccount, err error) {
	st = r.current.Load()
	v, err := r.view()
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = closeWith(v.it, err) }()
	if v.state != st {
		return nil, nil, nil
	}
	m, err := openDue(sameView{v.it}, v.indexSources(tableChanges), tableChanges, uint64(v.floors.changeFrom), uint64(versionMax))
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = closeWith(m, err) }()
	history := st.churn.swept - st.churn.superseded
	for ok := m.First(); ok && ctx.Err() == nil; ok = m.Next() {
		content, err := m.content()
		if err != nil {
			return nil, nil, err
		}
		change, err := decodeChange(content)
		if err != nil {
			return nil, nil, err
		}
		_, key, _ := parseIndexKey(m.Key())
		history += change.supersededBytes(key)
	}
	if err := errors.Join(m.Error(), ctx.Err()); err != nil {
		return nil, nil, err
	}
	return st, &spaceAccount{generation: st.desc.Generation, space: st.pieces[0].space, history: history}, nil
}

// supersededBytes returns the size of the version that a change of a key has made history.
func (c changeEntry) supersededBytes(key []byte) int64 {
	if c.prevVersion == 0 || c.touched {
		return 0
	}
	return int64(len(key)) + int64(c.prevBytes)
}

// measureRest adds the regions between the replicas' records and the indexes that are in use: they hold
// dropped replicas, swept index entries, and request ids.
func (c *Reclaimer) measureRest() error {
	states, err := c.db.states()
	if err != nil {
		return err
	}
	left := map[string]int64{}
	for _, g := range idleRegions(states) {
		if g.disk, err = c.diskBytes(g.spans); err != nil {
			return err
		}
		start, excess := string(g.spans[0].lower), max(g.disk-g.expected, 0)
		left[start] = min(c.left[start], excess)
		g.waste = excess - left[start]
		if c.pinned[start] {
			g.pinned = left[start]
		}
		c.regions = append(c.regions, g)
	}
	c.left = left
	return nil
}

// idleRegions returns the regions of all spaces, except records and the unswept ends of indexes.
func idleRegions(states []*state) []region {
	var used []span
	requests := map[uint64]int64{}
	for _, s := range states {
		for i := range s.pieces {
			lower, upper := s.pieces[i].dataBounds()
			space := s.pieces[i].space
			used = append(used, span{lower, upper},
				span{indexKey(nil, space, tableChanges, uint64(s.floors.changeFrom), nil), tablePrefix(nil, space, tableChanges+1)},
				span{indexKey(nil, space, tableExpiry, uint64(s.floors.expireFrom), nil), tablePrefix(nil, space, tableExpiry+1)})
		}
		for _, h := range s.homes {
			requests[h.space] = max(requests[h.space], h.count)
		}
	}
	var out []region
	for space, count := range requests {
		home := span{tablePrefix(nil, space, tableByIssued), tablePrefix(nil, space, tableRequests+1)}
		used = append(used, home)
		out = append(out, region{spans: []span{home}, expected: count * requestBytes})
	}
	slices.SortFunc(used, func(x, y span) int { return bytes.Compare(x.lower, y.lower) })
	at := []byte{rootSpace}
	for _, s := range append(used, span{lower: []byte{rootSpace + 1}}) {
		if bytes.Compare(at, s.lower) < 0 {
			out = append(out, region{spans: []span{{at, s.lower}}})
		}
		if bytes.Compare(at, s.upper) < 0 {
			at = s.upper
		}
	}
	return out
}

func (c *Reclaimer) diskBytes(spans []span) (sum int64, err error) {
	for _, s := range spans {
		n, err := c.db.eng.RangeBytes(s.lower, s.upper)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// Reclaim compacts the regions in which the last Measure found much waste, for a few seconds. With
// urgent, little waste is enough. It reports whether there were any.
func (c *Reclaimer) Reclaim(ctx context.Context, urgent bool) (bool, error) {
	if err := c.db.enter(); err != nil {
		return false, err
	}
	defer c.db.leave()
	if err := c.db.discardPartial(urgent); err != nil {
		return false, err
	}
	share, least := int64(wasteShare), int64(wasteTotalMin)
	if urgent {
		share, least = wasteShareUrgent, wasteBytesMin
	}
	due := slices.DeleteFunc(c.regions, func(g region) bool {
		return g.waste+g.tombstones*tombstoneBytes < max(g.disk/share, wasteBytesMin)
	})
	c.regions = nil
	for _, g := range due {
		least -= g.waste
		if g.tombstones > 0 {
			least = 0
		}
	}
	compactor, ok := c.db.eng.(engine.Compactor)
	if least > 0 || !ok {
		return false, nil
	}
	// First those that copy least for what they free: the disk may have no room for the others yet.
	slices.SortFunc(due, func(x, y region) int {
		return cmp.Compare(float64(y.waste)/float64(y.disk), float64(x.waste)/float64(x.disk))
	})
	if err := c.db.deleteSweptChanges(); err != nil {
		return false, err
	}
	var errs []error
	began := time.Now()
	for _, g := range due {
		if errs = append(errs, c.compact(ctx, compactor, g)); ctx.Err() != nil || time.Since(began) > reclaimSpell {
			break
		}
	}
	return true, errors.Join(errs...)
}

func (c *Reclaimer) compact(ctx context.Context, compactor engine.Compactor, g region) error {
	images := c.db.images.list()
	if len(c.pinning) == 0 {
		c.pinning = images
	}
	for _, s := range g.spans {
		if err := compactor.Compact(ctx, s.lower, s.upper); err != nil {
			return err
		}
	}
	if a := g.account; a != nil {
		a.tried, a.tombstones.tried = a.swept, a.tombstones.swept
		if len(images) == 0 {
			a.freed, a.tombstones.freed = a.swept, a.tombstones.swept
		}
		return nil
	}
	disk, err := c.diskBytes(g.spans)
	start := string(g.spans[0].lower)
	c.left[start] = max(disk-g.expected, 0)
	if len(images) > 0 {
		c.pinned[start] = true
	}
	return err
}

// deleteSweptChanges removes the start of each change index that all replicas in its space have
// swept. It still holds the entries of replicas that have left the space, which no sweep finds (S8).
func (db *DB) deleteSweptChanges() error {
	db.mu.Lock()
	defer db.mu.Unlock()
	states, err := db.states()
	if err != nil {
		return err
	}
	swept := map[uint64]uint64{}
	for _, s := range states {
		for _, c := range s.pieces {
			if from, ok := swept[c.space]; !ok || uint64(s.floors.changeFrom) < from {
				swept[c.space] = uint64(s.floors.changeFrom)
			}
		}
	}
	b := db.eng.NewBatch(false)
	for space, from := range swept {
		lower := tablePrefix(nil, space, tableChanges)
		if err := deletePresent(db.eng, b, lower, binary.BigEndian.AppendUint64(slices.Clone(lower), from)); err != nil {
			return errors.Join(err, b.Close())
		}
	}
	return errors.Join(b.Commit(), b.Close())
}
