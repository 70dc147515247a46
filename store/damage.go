package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/store/engine"
)

// ErrBeyondRepair is returned by Mend for damage that cannot be cut out of the database. The
// database has to be replaced as a whole.
var ErrBeyondRepair = errors.New("store: the damage cannot be removed")

// errDiffers is the damage of a replica that can be read, but holds something else than the others.
var errDiffers = fmt.Errorf("%w: its data differs from that of most other replicas", engine.ErrCorrupt)

// Damage returns why the replica's data has to be replaced by an image, nil if it is whole as far
// as is known. A damaged replica still answers and applies what it can, and accepts an image at its
// own applied index (S11).
func (r *Replica) Damage() error {
	if cause := r.damage.Load(); cause != nil {
		return *cause
	}
	return nil
}

// noteDamage records err if it means that stored data is damaged.
func (r *Replica) noteDamage(err error) {
	if isCorrupt(err) {
		err = engine.Brief(err)
		r.damage.CompareAndSwap(nil, &err)
	}
}

// asDamage makes an error that means damaged data wrap engine.ErrCorrupt, for other packages.
func asDamage(err error) error {
	if isCorrupt(err) && !errors.Is(err, engine.ErrCorrupt) {
		return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	return err
}

// Distrust marks a replica as damaged whose digest differs from that of a majority. It answers no
// more reads until an image is installed.
func (r *Replica) Distrust() { r.damage.Store(&errDiffers) }

// touches reports whether a replica may have keys in [start, end). The replicas of a space share its
// indexes.
func (p *layout) touches(start, end []byte) bool {
	meets := func(lower, upper []byte) bool {
		return bytes.Compare(lower, end) < 0 && bytes.Compare(start, upper) < 0
	}
	return slices.ContainsFunc(p.pieces, func(c piece) bool {
		return meets(c.dataBounds()) || meets(spacePrefix(nil, c.space), tablePrefix(nil, c.space, tableData)) ||
			meets(tablePrefix(nil, c.space, tableData+1), spacePrefix(nil, c.space+1))
	}) || slices.ContainsFunc(p.homes, func(h home) bool {
		return meets(spacePrefix(nil, h.space), spacePrefix(nil, h.space+1))
	})
}

// Verify reads all tables from the disk and checks them. It calls pace with the size of each read,
// and stops at its first error. Mend acts on what it finds.
func (db *DB) Verify(pace func(bytes int) error) error {
	if err := db.enter(); err != nil {
		return err
	}
	defer db.leave()
	if v, ok := db.eng.(engine.Verifier); ok {
		return v.Verify(pace)
	}
	return nil
}

// Mend takes the next step against the damage that was met in tables, and returns that damage. It
// marks the replicas that it touches. Once all of them have new data, it cuts the damage out:
// otherwise compactions would fail at it for ever. A replica whose read errors have passed is whole
// again. Mend is cheap while there is no damage.
func (db *DB) Mend() ([]engine.Damage, error) {
	if err := db.enter(); err != nil {
		return nil, err
	}
	v, ok := db.eng.(engine.Verifier)
	var all []engine.Damage
	var err error
	unreadable := db.withReadErrors()
	if ok {
		all, err = v.Damaged()
	}
	db.leave()
	for r, cause := range unreadable {
		touches := func(d engine.Damage) bool { return r.current.Load().touches(d.Start, d.End) }
		if err == nil && !slices.ContainsFunc(all, touches) {
			r.clearDamage(cause)
		}
	}
	for _, d := range all {
		err = errors.Join(err, db.repairDamage(v, d))
	}
	return all, err
}

// withReadErrors returns the replicas whose damage is a read error, which may pass.
func (db *DB) withReadErrors() map[*Replica]*error {
	db.mu.Lock()
	defer db.mu.Unlock()
	found := map[*Replica]*error{}
	for _, r := range db.replicas {
		if cause := r.damage.Load(); cause != nil && reread.MayPass(*cause) {
			found[r] = cause
		}
	}
	return found
}

// clearDamage ends a damage, and lets the replica apply the entry again at which it has stopped.
func (r *Replica) clearDamage(cause *error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.damage.CompareAndSwap(cause, nil) && isCorrupt(r.failed) {
		r.failed, r.applier = nil, applier{}
	}
}

func (db *DB) repairDamage(v engine.Verifier, d engine.Damage) error {
	if bytes.Compare(d.End, []byte{rootSpace + 1}) > 0 { // every future space would lie in it
		return fmt.Errorf("%w: %s: %w", ErrBeyondRepair, d.File, d.Err)
	}
	if used, err := db.markDamaged(d); used || err != nil {
		return err
	}
	// The states that no longer refer to the keys must be durable before these disappear (E4).
	if err := db.Flush(); err != nil {
		return err
	}
	db.life.Lock()
	defer db.life.Unlock()
	if db.closed {
		return ErrClosed
	}
	hidesStates := bytes.Compare(d.Start, []byte{rootSpace}) < 0
	if hidesStates {
		defer db.stopReplicas()()
	}
	db.installs.Lock()
	defer db.installs.Unlock()
	used, err := db.markDamaged(d) // an image may have been installed meanwhile
	switch {
	case used || err != nil:
		return err
	case hidesStates:
		err = db.exciseWithStates(v, d)
	default:
		if err = db.eng.Flush(); err == nil {
			err = v.Excise(d, nil)
		}
	}
	if err == nil {
		db.log.Info("removed a damaged part of a table", "file", d.File)
	}
	return err
}

// markDamaged marks the replicas that a damage touches, and reports whether anything still uses its
// keys.
func (db *DB) markDamaged(d engine.Damage) (used bool, err error) {
	if err := db.enter(); err != nil {
		return false, err
	}
	defer db.leave()
	db.mu.Lock()
	defer db.mu.Unlock()
	states, err := db.currentStatesLocked()
	for _, st := range states {
		if !st.touches(d.Start, d.End) {
			continue
		}
		used = true
		if r := db.replicas[st.shard()]; r != nil {
			r.noteDamage(fmt.Errorf("%s: %w", d.File, d.Err))
		}
	}
	return used || db.images.touch(d.Start, d.End), err
}

// currentStatesLocked returns the states of all replicas, in the order of shards. Unlike states, it
// reads only the records of those that are not open.
func (db *DB) currentStatesLocked() ([]*state, error) {
	var states []*state
	for _, shard := range slices.Sorted(maps.Keys(db.shards)) {
		if r := db.replicas[shard]; r != nil {
			states = append(states, r.current.Load())
			continue
		}
		switch st, err := readState(db.eng, shard); {
		case errors.Is(err, engine.ErrNotFound):
			delete(db.shards, shard)
		case err != nil:
			return states, err
		default:
			states = append(states, st)
		}
	}
	return states, nil
}

// stopReplicas keeps the open replicas from applying entries, and returns the function that ends
// that. The caller holds life.
func (db *DB) stopReplicas() (resume func()) {
	db.mu.Lock()
	open := slices.Collect(maps.Values(db.replicas))
	db.mu.Unlock()
	slices.SortFunc(open, func(a, b *Replica) int { // the order of locks
		return bytes.Compare(a.current.Load().desc.Start, b.current.Load().desc.Start)
	})
	for _, r := range open {
		r.mu.Lock()
	}
	return func() {
		for _, r := range open {
			r.mu.Unlock()
		}
	}
}

// exciseWithStates cuts out a damage that reaches into the state records, and writes all of them
// again in the same step. The replicas are stopped.
func (db *DB) exciseWithStates(v engine.Verifier, d engine.Damage) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	states, err := db.currentStatesLocked()
	if err == nil {
		err = db.eng.Flush() // the records become durable at once, so their data has to be
	}
	if err != nil {
		return err
	}
	in, err := db.eng.NewIngestion()
	if err != nil {
		return err
	}
	for _, st := range states {
		key := stateKey(st.shard())
		if err := in.Add(key, sealedState(nil, key, st)); err != nil {
			return closeWith(in, err)
		}
	}
	d.Start = []byte{rootState}
	if bytes.Compare(d.End, []byte{rootSpace}) < 0 {
		d.End = []byte{rootSpace}
	}
	return closeWith(in, v.Excise(d, in))
}
