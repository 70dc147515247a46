package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// Options of a DB.
type Options struct {
	// Dir holds everything of the store; it is created if missing. One process at a
	// time may use it.
	Dir           string
	FS            engine.FS
	Logger        *slog.Logger
	CacheBytes    int64  // see engine.Options; 0 = its default
	MemtableBytes uint64 // the same
	// OnFatal is called when the engine cannot go on; it should end the process.
	OnFatal func(error)
	// Node is this node: a split makes a replica here only of a child that has one on
	// it. Hosted reports whether a replica, or a later incarnation of it, is or was on
	// this node; nil = never.
	Node   kv.NodeID
	Hosted func(kv.ServerID) bool
	// OnShape is called with the changes that entries made to ranges, after the commit, on the
	// goroutine that applied them. It must not block. Optional.
	OnShape func(ShapeEvent)
	// Pacer limits the CPU time of compactions, images and the counting for splits; optional.
	Pacer *cpu.Pacer
}

// DB is a node's database: one engine under all its data replicas.
type DB struct {
	eng    engine.Engine
	spaces *spaceIDs
	log    *slog.Logger
	pacer  *cpu.Pacer

	node    kv.NodeID
	hosted  func(kv.ServerID) bool
	onShape func(ShapeEvent)

	// life is held by whatever opens, drops or closes. Lock order: life, Replica.mu (a
	// shard's before that of its right neighbour), installs, gate, partial.mu, mu.
	life   sync.Mutex
	closed bool // guarded by life

	// gate counts the calls that use the engine. Close waits for them, and some wait for
	// the network themselves: an image is written as fast as its receiver takes it.
	gate struct {
		sync.Mutex
		shut   bool
		active sync.WaitGroup
	}

	// installs is held for reading while an image's tables are added, and for writing while damage
	// is cut out.
	installs sync.RWMutex

	images  openImages
	partial partialImages
	heads   *headCache

	// mu guards the set of replicas and the spaces that they refer to. It is held over the
	// commit of any change to them.
	mu       sync.Mutex
	replicas map[kv.ShardID]*Replica // guarded by mu; those that are open
	shards   map[kv.ShardID]bool     // guarded by mu; includes all that have a state record
}

var (
	// ErrClosed is returned by calls on a closed DB or a dropped replica.
	ErrClosed = errors.New("store: closed")
	// ErrAbsorbed is returned for a replica that its left neighbour has absorbed.
	ErrAbsorbed = errors.New("store: absorbed by the left neighbour")
	// ErrNoReplica: the database holds no replica of the shard.
	ErrNoReplica = errors.New("store: no such replica")
)

// Open opens the database in o.Dir and removes what an interrupted restore or
// drop left behind.
func Open(o Options) (*DB, error) {
	if o.FS == nil || o.Dir == "" || o.Logger == nil {
		return nil, errors.New("store: Dir, FS and Logger must be set")
	}
	if err := engine.MkdirSynced(o.FS, o.Dir); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	eng, err := engine.OpenPebble(engine.Options{
		FS:            o.FS,
		Dir:           o.FS.PathJoin(o.Dir, "engine"),
		StagingDir:    staging.In(o.FS, o.Dir).Path,
		CacheBytes:    o.CacheBytes,
		MemtableBytes: o.MemtableBytes,
		Split:         splitKey,
		Logger:        o.Logger,
		OnFatal:       o.OnFatal,
		Pacer:         o.Pacer,
	})
	if err != nil {
		return nil, err
	}
	db := &DB{
		eng: eng, heads: newHeadCache(), log: o.Logger, replicas: map[kv.ShardID]*Replica{},
		shards: map[kv.ShardID]bool{}, node: o.Node, hosted: o.Hosted, onShape: o.OnShape, pacer: o.Pacer,
	}
	if err := db.recover(o); err != nil {
		return nil, errors.Join(err, eng.Close())
	}
	return db, nil
}

// recover opens the allocator of spaces, and removes data that no replica refers to.
func (db *DB) recover(o Options) error {
	states, err := db.states()
	if err != nil {
		return asDamage(err)
	}
	for _, st := range states {
		db.shards[st.shard()] = true
	}
	referred := referredSpaces(states)
	present, listErr := listSpaces(db.eng)
	if db.spaces, err = openSpaceIDs(o.FS, o.FS.PathJoin(o.Dir, "space-ids")); err != nil {
		return err
	}
	if err := db.partial.open(staging.In(o.FS, o.Dir)); err != nil {
		return err
	}
	if db.spaces.lost() { // their spaces may be handed out again
		if err := db.discardPartial(true); err != nil {
			return err
		}
	}
	if db.spaces.lost() && (len(states)+len(present) > 0 || listErr != nil) {
		if listErr != nil {
			return listErr
		}
		db.log.Warn("the file of space ids is missing or damaged; continuing above those in use")
		db.spaces.continueAbove(slices.Max(slices.AppendSeq(slices.Clone(present), maps.Keys(referred))))
	}
	// Damage in some replica's tables must not keep the others from running.
	if err = listErr; err == nil {
		err = db.removeLeftovers(states, present)
	}
	if isCorrupt(err) {
		db.log.Warn("cannot look for unused data", "error", err)
		return nil
	}
	return err
}

// removeLeftovers removes spaces that no state refers to, and records outside of all pieces.
func (db *DB) removeLeftovers(states []*state, present []uint64) error {
	referred := referredSpaces(states)
	b := db.eng.NewBatch(false)
	for _, id := range present {
		if !referred[id] {
			db.log.Info("removing a space that nothing refers to", "space", id)
			b.DeleteRange(spacePrefix(nil, id), spacePrefix(nil, id+1))
		}
	}
	if err := deleteGaps(db.eng, b, states); err != nil {
		return errors.Join(err, b.Close())
	}
	return errors.Join(b.Commit(), b.Close())
}

// states reads the state records of all replicas, open or not, by shard.
func (db *DB) states() ([]*state, error) {
	it, err := db.eng.NewIter([]byte{rootState}, []byte{rootState + 1})
	if err != nil {
		return nil, err
	}
	defer it.Close()
	var out []*state
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err != nil {
			return nil, err
		}
		s, err := openState(it.Key(), value)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, it.Error()
}

// Replicas lists the shards that the database holds a replica of, in order.
func (db *DB) Replicas() ([]kv.ShardID, error) {
	if err := db.enter(); err != nil {
		return nil, err
	}
	defer db.leave()
	states, err := db.states()
	if err != nil {
		return nil, err
	}
	out := make([]kv.ShardID, 0, len(states))
	for _, s := range states {
		out = append(out, kv.ShardID(s.desc.Shard))
	}
	return out, nil
}

// OpenReplica returns the replica of a shard. If the database has none, it creates an empty one
// with the given descriptor; otherwise it ignores the descriptor. A replica that is already
// open is returned again.
//
// A new replica becomes durable with the next flush. After an earlier crash, the caller creates
// it again from the same record.
func (db *DB) OpenReplica(shard kv.ShardID, initial *kvpb.ShardDescriptor) (*Replica, error) {
	return db.openReplica(shard, origin{desc: initial})
}

// OpenInitial is OpenReplica for one of the replicas with which a shard is founded. An empty
// one begins with their configuration at kv.ChildStartIndex, like the child of a split. No log
// therefore starts from an empty state, and a replica that is added later can only be built
// from an image. Otherwise it would apply the whole log again, starting with a range that the
// shard did not have at that time, and without the neighbours that it absorbed.
func (db *DB) OpenInitial(shard kv.ShardID, initial *kvpb.ShardDescriptor, config []byte) (*Replica, error) {
	return db.openReplica(shard, origin{desc: initial, config: config})
}

// origin is what a replica without a state begins with.
type origin struct {
	desc       *kvpb.ShardDescriptor
	config     []byte
	firstLevel bool
}

func (db *DB) openReplica(shard kv.ShardID, from origin) (*Replica, error) {
	db.life.Lock()
	defer db.life.Unlock()
	if db.closed {
		return nil, ErrClosed
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if r := db.replicas[shard]; r != nil {
		return r, nil
	}
	st, err := readState(db.eng, shard)
	if errors.Is(err, engine.ErrNotFound) {
		if err = db.notAbsorbed(shard); err == nil {
			st, err = db.createLocked(shard, from)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("store: shard %s: %w", shard, err)
	}
	if st.desc.Shard != uint64(shard) {
		return nil, fmt.Errorf("store: shard %s: its state is of shard %d: %w", shard, st.desc.Shard, engine.ErrCorrupt)
	}
	r := newReplica(db, shard, st)
	db.replicas[shard], db.shards[shard] = r, true
	return r, nil
}

func (db *DB) createLocked(shard kv.ShardID, from origin) (*state, error) {
	d, config := from.desc, from.config
	if d == nil || d.Shard != uint64(shard) {
		return nil, fmt.Errorf("there is no replica, and no descriptor of the shard to make one from")
	}
	space, homeSpace, err := db.spaces.allocatePair()
	if err != nil {
		return nil, err
	}
	st, err := newState(space, homeSpace, d)
	if err != nil {
		return nil, err
	}
	st.firstLevel = from.firstLevel
	if len(config) > 0 {
		st.applied.Index, st.applied.Term, st.applied.ConfigIndex = kv.ChildStartIndex, kv.ChildStartTerm, kv.ChildStartIndex
		st.applied.Config = bytes.Clone(config)
	}
	key := stateKey(shard)
	b := db.eng.NewBatch(false)
	b.Set(key, sealedState(nil, key, st))
	return st, errors.Join(b.Commit(), b.Close())
}

// readState reads a shard's state record, engine.ErrNotFound if there is none. Like states, it uses an
// iterator: Get also reads a table's filter, whose damage must not keep a replica from opening.
func readState(r engine.Reader, shard kv.ShardID) (*state, error) {
	key := stateKey(shard)
	it, err := r.NewIter(key, append(stateKey(shard), 0))
	if err != nil {
		return nil, err
	}
	defer it.Close()
	if !it.First() {
		return nil, cmp.Or(it.Error(), engine.ErrNotFound)
	}
	value, err := it.Value()
	if err != nil {
		return nil, err
	}
	return openState(key, value)
}

// DropReplica removes a replica and all its data, durably: a later replica of the same shard
// must never find the state of an earlier one. Running reads finish; later calls on the Replica
// fail with ErrClosed. It is no error if the replica does not exist.
func (db *DB) DropReplica(shard kv.ShardID) error {
	db.life.Lock()
	defer db.life.Unlock()
	if db.closed {
		return ErrClosed
	}
	if r := db.forget(shard); r != nil {
		r.failWith(ErrClosed)
	}
	removed, err := db.drop(shard)
	if err != nil {
		return fmt.Errorf("store: dropping shard %s: %w", shard, err)
	}
	if err := db.eng.Flush(); err != nil { // even if it was dropped before: that flush may have failed
		return err
	}
	db.excise(removed)
	return nil
}

// forget removes a replica from the open ones and returns it, nil if it is not open.
func (db *DB) forget(shard kv.ShardID) *Replica {
	db.mu.Lock()
	defer db.mu.Unlock()
	r := db.replicas[shard]
	delete(db.replicas, shard)
	return r
}

// drop removes a replica's record and tables, if there are any.
func (db *DB) drop(shard kv.ShardID) (removed []span, err error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	st, err := readState(db.eng, shard)
	if errors.Is(err, engine.ErrNotFound) {
		return nil, nil
	}
	b := db.eng.NewBatch(false)
	b.Delete(stateKey(shard))
	if err == nil {
		removed, err = db.deleteUnused(b, shard, st.layout)
	} else {
		// A damaged record does not reveal where its tables are. Without the record, they are
		// removed as unused when the database is next opened.
		db.log.Warn("dropping a replica whose state record is damaged", "shard", shard, "error", err)
		err = nil
	}
	if err == nil {
		err = b.Commit()
	}
	return removed, errors.Join(err, b.Close())
}

// Flush returns when everything applied before the call is on disk.
func (db *DB) Flush() error {
	if err := db.enter(); err != nil {
		return err
	}
	defer db.leave()
	frozen := map[*Replica]uint64{}
	db.mu.Lock()
	for _, r := range db.replicas {
		if index := r.current.Load().frozen.index; index != 0 {
			frozen[r] = index
		}
	}
	db.mu.Unlock()
	err := db.eng.Flush()
	if err == nil {
		for r, index := range frozen {
			r.frozenOnDisk.Store(index)
		}
	}
	return err
}

// Metrics returns figures of the engine, zero after Close.
func (db *DB) Metrics() engine.Metrics {
	if db.enter() != nil {
		return engine.Metrics{}
	}
	defer db.leave()
	return db.eng.Metrics()
}

// Close waits for calls that are under way, flushes, stops and waits for the
// engine's background work. Later calls fail with ErrClosed.
func (db *DB) Close() error {
	db.life.Lock()
	was := db.closed
	db.closed = true
	db.life.Unlock()
	if was {
		return nil
	}
	db.mu.Lock()
	open := slices.Collect(maps.Values(db.replicas))
	db.mu.Unlock()
	for _, r := range open {
		r.failWith(ErrClosed)
	}
	db.gate.Lock()
	db.gate.shut = true
	db.gate.Unlock()
	db.gate.active.Wait()
	closed := db.images.closeAll()
	if err := db.eng.Flush(); err != nil {
		db.log.Warn("closing before everything is flushed; the next start applies the rest from the Raft logs", "err", err)
	}
	return errors.Join(closed, db.eng.Close())
}

// enter keeps the engine open until leave is called.
func (db *DB) enter() error {
	db.gate.Lock()
	defer db.gate.Unlock()
	if db.gate.shut {
		return ErrClosed
	}
	db.gate.active.Add(1)
	return nil
}

func (db *DB) leave() { db.gate.active.Done() }
