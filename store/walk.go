package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
)

// walk visits everything that a replica holds, checked, in a fixed order: that of
// engine keys if it had one space and a later home. local is the key without its
// space, value the sealed one; both are valid during the call.
func walk(src iterSource, p *layout, visit func(local, value []byte) error) error {
	return walkAfter(src, p, nil, visit)
}

// walkedTables are the tables of a replica, in the order of walk.
var walkedTables = []byte{
	tableChanges, tableData, tableDeadlines, tableLeases, tableAttached, tableLocks, tableDecisions, tableRevisions, tableExpiry,
	tableByIssued, tableRequests,
}

// walkAfter is walk for what follows a key without its space, or for everything if that is nil.
func walkAfter(src iterSource, p *layout, after []byte, visit func(local, value []byte) error) (err error) {
	tables, from := walkedTables, []byte(nil)
	if after != nil {
		i := bytes.IndexByte(tables, after[0])
		if i < 0 {
			return errCannotContinue
		}
		tables, from = tables[i:], after[1:]
		// The bound includes the key: one with a byte added would not end with a version, and a seek
		// would skip the older records of its key.
		all := visit
		visit = func(local, value []byte) error {
			if bytes.Equal(local, after) {
				return nil
			}
			return all(local, value)
		}
	}
	for _, table := range tables {
		switch table {
		case tableData:
			err = walkPieces(src, p.pieces, from, visit)
		case tableByIssued, tableRequests:
			err = walkMerged(src, p.homeSources(table), table, from, visit)
		default:
			err = walkMerged(src, p.indexSources(table), table, from, visit)
		}
		if from = nil; err != nil {
			return err
		}
	}
	return nil
}

// walkBytes is how much of a piece one iterator reads. An iterator keeps all tables of its time on the disk,
// also those that compactions have replaced, and a snapshot does not.
const walkBytes = 4 << 20

var errWalkPaused = errors.New("the walk continues with another iterator")

// walkPieces visits the records from a key on, which lacks its space and table.
func walkPieces(src iterSource, pieces []piece, from []byte, visit func(local, value []byte) error) error {
	for i := range pieces {
		lower, upper := pieces[i].dataBounds()
		if start := append(tablePrefix(nil, pieces[i].space, tableData), from...); bytes.Compare(start, lower) > 0 {
			lower = start
		}
		if bytes.Compare(lower, upper) >= 0 {
			continue
		}
		if err := walkRecords(src, lower, upper, visit); err != nil {
			return err
		}
	}
	return nil
}

func walkRecords(src iterSource, lower, upper []byte, visit func(local, value []byte) error) error {
	for {
		it, err := src.NewIter(lower, upper)
		if err != nil {
			return err
		}
		read := 0
		err = visitAll(it, func(local, value []byte) error {
			if read >= walkBytes {
				lower = bytes.Clone(it.Key())
				return errWalkPaused
			}
			read += len(local) + len(value)
			return visit(local, value)
		})
		if !errors.Is(err, errWalkPaused) {
			return err
		}
	}
}

func walkMerged(src iterSource, sources []source, table byte, from []byte, visit func(local, value []byte) error) error {
	m, err := openMerged(src, sources, table, from, nil)
	if err != nil {
		return err
	}
	return visitAll(m, visit)
}

// forward is what an engine.Iterator and a merged have in common.
type forward interface {
	First() bool
	Next() bool
	Key() []byte
	Value() ([]byte, error)
	Error() error
	Close() error
}

// visitAll visits everything under an iterator, checked, and closes it.
func visitAll(it forward, visit func(local, value []byte) error) (err error) {
	defer func() { err = closeWith(it, err) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}
		if _, err := unseal(it.Key(), value); err != nil {
			return err
		}
		if err := visit(it.Key()[spaceBytes:], value); err != nil {
			return err
		}
	}
	return it.Error()
}

// digestFormat is hashed first, so that digests of different makes never agree.
const digestFormat = "quorate digest 2\n"

func (v view) digest() ([]byte, error) {
	return digestOf(sameView{v.it}, v.state, func(int) error { return nil })
}

// digestOf returns the SHA-256 of the logical state: the range, the last version and time, the
// floors, a pending split or merge, and every record, change, lock, decision, expiry and request
// id. It leaves out where data is stored, and Raft's own bookkeeping.
func digestOf(src iterSource, v *state, pace func(bytes int) error) ([]byte, error) {
	h := sha256.New()
	h.Write([]byte(digestFormat))
	var buf []byte
	blob := func(b []byte) {
		buf = binary.AppendUvarint(buf[:0], uint64(len(b)))
		h.Write(buf)
		h.Write(b)
	}
	blob(v.desc.Start)
	blob(v.desc.End)
	for _, n := range []uint64{
		v.desc.Shard, v.desc.Generation,
		uint64(v.applied.LastVersion), uint64(v.applied.Ceiling), uint64(v.applied.NowMs),
		uint64(v.floors.horizon), uint64(v.floors.collected), uint64(v.floors.requestFloor),
		uint64(v.floors.changeFrom), uint64(v.floors.requestFrom), uint64(v.floors.expireFrom),
		uint64(v.counters.keys), uint64(v.counters.bytes),
	} {
		buf = binary.BigEndian.AppendUint64(buf[:0], n)
		h.Write(buf)
	}
	if v.openTxns != (openTxns{}) {
		h.Write(appendOpen(nil, &v.openTxns))
	}
	if k := v.desc.Keyspace; k != nil {
		blob([]byte(k.Name))
		h.Write(appendKeyspace(appendNumbers(nil, int64(k.Stage), k.QuotaBytes, k.DefaultTtlMs, k.HistoryMs), &v.ks))
	}
	h.Write(appendShape(nil, &v.shape))
	err := walk(src, &v.layout, func(local, value []byte) error {
		blob(local)
		blob(value[checksumBytes:])
		return pace(len(local) + len(value))
	})
	return h.Sum(nil), err
}

// Digest returns a hash of everything on which replicas of a shard must agree. At the same
// applied index it is equal on all of them. It reads everything.
func (r *Replica) Digest() ([]byte, error) {
	if err := r.db.enter(); err != nil {
		return nil, err
	}
	defer r.db.leave()
	v, err := r.view()
	if err != nil {
		return nil, err
	}
	sum, err := v.digest()
	r.noteDamage(err)
	return sum, closeWith(v.it, err)
}
