package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
)

// This file lets the transfer of an image continue after an interruption. A position is the SHA-256 of
// an image's header, and then the last key that has arrived, without its space. The header has the
// applied index, and replicas write the same records at the same index (S3). So any replica that has
// an image with that header can send the rest.

// errCannotContinue is returned for the rest of an image whose beginning is not there.
var errCannotContinue = errors.New("store: the image does not continue one that was partly received")

func positionOf(header, local []byte) []byte {
	sum := sha256.Sum256(header)
	return append(sum[:], local...)
}

// keyAt returns the key of a position, nil unless it is in the image with a header.
func keyAt(position, header []byte) []byte {
	local, ok := bytes.CutPrefix(position, positionOf(header, nil))
	if !ok || len(local) == 0 {
		return nil
	}
	return local
}

// numbers lists what a checkpoint keeps of a loader, apart from its keys.
func (l *loader) numbers() []any {
	home := &l.st.homes[0]
	return []any{
		&l.st.pieces[0].space, &home.space, &home.count, &home.lastMs, &l.counted.keys, &l.counted.bytes,
		(*uint64)(&l.open.locked), &l.open.locks, &l.open.decisions, l.expiring[:], l.byID[:],
	}
}

// checkpoint saves the loader's state if the last record has completed a table.
func (l *loader) checkpoint() error {
	tables := l.in.Tables
	if tables.Finished == l.saved {
		return nil
	}
	var state []byte
	for _, n := range l.numbers() {
		state, _ = binary.Append(state, binary.BigEndian, n) // all have a fixed size
	}
	err := l.dir.Save(l.st.shard(), staging.Checkpoint{
		Name: tables.Name, Tables: tables.Finished, Index: l.st.applied.Index, Bytes: l.bytes,
		Position: positionOf(l.header, l.last[spaceBytes:]), State: appendBlob(appendBlob(state, l.last), l.lastUser),
	})
	if err == nil {
		l.saved = tables.Finished
	}
	return err
}

// resume takes over the state and the tables of the checkpoint at a position.
func (l *loader) resume(position []byte) error {
	c, ok := l.dir.Load(l.st.shard())
	if !ok || !bytes.Equal(c.Position, position) || keyAt(position, l.header) == nil {
		return errCannotContinue
	}
	*l.in.Tables, l.saved, l.bytes = l.dir.Tables(c), c.Tables, c.Bytes
	l.st.layout = placeAt(l.st.desc, 0, 0)
	state := c.State
	for _, n := range l.numbers() {
		size, err := binary.Decode(state, binary.BigEndian, n)
		if err != nil {
			return fmt.Errorf("%w: its checkpoint: %w", ErrImageCorrupt, err)
		}
		state = state[size:]
	}
	l.st.bound()
	l.last, state, _ = cutBlob(state)
	if l.lastUser, _, ok = cutBlob(state); !ok {
		return fmt.Errorf("%w: its checkpoint is malformed", ErrImageCorrupt)
	}
	l.last, l.lastUser = bytes.Clone(l.last), append([]byte(nil), l.lastUser...)
	return nil
}

// watchedSource records whether a source has failed. That is an interruption, whereas an early end
// is damage.
type watchedSource struct {
	io.Reader
	failed bool
}

func (s *watchedSource) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	s.failed = s.failed || err != nil && !errors.Is(err, io.EOF)
	return n, err
}

// partialImages are the images of a DB whose transfer was interrupted.
type partialImages struct {
	dir staging.Dir

	mu      sync.Mutex
	indexes map[kv.ShardID]uint64 // guarded by mu; without those that are being received
}

func (p *partialImages) open(dir staging.Dir) error {
	checkpoints, err := dir.Checkpoints()
	p.dir, p.indexes = dir, map[kv.ShardID]uint64{}
	for shard, c := range checkpoints {
		p.indexes[shard] = c.Index
	}
	return err
}

// use keeps discard away from a shard's files until done is called.
func (p *partialImages) use(shard kv.ShardID) (done func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.indexes, shard)
	return func() {
		if c, ok := p.dir.Load(shard); ok {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.indexes[shard] = c.Index
		}
	}
}

// discard removes the images for which useless returns true.
func (p *partialImages) discard(useless func(shard kv.ShardID, index uint64) bool) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for shard, index := range p.indexes {
		if useless(shard, index) {
			err = errors.Join(err, p.dir.Discard(shard))
			delete(p.indexes, shard)
		}
	}
	return err
}

// discardPartial removes the partial images of replicas that are gone or have passed them, or all.
func (db *DB) discardPartial(all bool) error {
	return db.partial.discard(func(shard kv.ShardID, index uint64) bool {
		if all {
			return true
		}
		db.mu.Lock()
		defer db.mu.Unlock()
		r := db.replicas[shard]
		return r == nil || r.current.Load().applied.Index > index
	})
}
