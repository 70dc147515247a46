package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// ErrImageOld is returned for an image at or below the applied index. Taking it
// would lose what was applied since (protocols.md rule 4: old snapshots are refused).
var ErrImageOld = errors.New("store: the image is not newer than the replica")

// Staged is an image whose tables are written, but belong to no replica yet. It has
// the methods of raftnode.Staged.
type Staged interface {
	// Applied returns the image's position in the log.
	Applied() kv.Applied
	// Install replaces the replica's whole state with the image, once. It excludes Apply. The
	// new state is durable after the next Flush; after an earlier crash, the old state remains.
	// On ErrImageOld the replica is unchanged.
	Install() error
	// Close forgets what was not installed. Closing again is no error.
	Close() error
}

// staged implements Staged by tables in the staging directory.
type staged struct {
	r  *Replica
	st *state
	in engine.Ingestion
}

// Stage reads an image to its end and checks it completely. Nothing of the replica
// changes, and Apply may run meanwhile: the tables are of a fresh space (S5). Errors
// are ErrImageOld, ErrImageCorrupt, and those of the source and the disk. If the source
// fails, the finished tables stay, and a later call may read the rest of the image.
func (r *Replica) Stage(src io.Reader) (Staged, error) {
	if err := r.db.enter(); err != nil {
		return nil, asError(kv.OutcomeNone, "stage", err)
	}
	defer r.db.leave()
	r.staging.Lock()
	defer r.staging.Unlock()
	defer r.db.partial.use(r.shard)()
	s, err := r.stage(&watchedSource{Reader: src})
	if err != nil {
		return nil, fmt.Errorf("shard %s: stage: %w", r.shard, err)
	}
	return s, nil
}

func (s *staged) Applied() kv.Applied { return s.st.applied }

func (s *staged) Close() error { return s.in.Close() }

func (s *staged) Install() error {
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed != nil && !isCorrupt(r.failed) {
		return asError(kv.OutcomeUnknown, "restore", r.failed)
	}
	r.db.installs.RLock()
	defer r.db.installs.RUnlock()
	if err := r.db.enter(); err != nil {
		return asError(kv.OutcomeUnknown, "restore", err)
	}
	defer r.db.leave()
	old := r.current.Load()
	if err := r.accepts(s.st); err != nil {
		return fmt.Errorf("shard %s: restore: %w", r.shard, err)
	}
	if err := closeWith(s.in, s.in.Commit()); err != nil {
		return fmt.Errorf("shard %s: restore: taking over the tables: %w", r.shard, err)
	}
	if err := r.switchTo(s.st); err != nil {
		r.failed = err
		return asError(kv.OutcomeUnknown, "restore", err)
	}
	r.failed = nil
	r.damage.Store(nil)
	r.applier = applier{} // what it kept was of the old state
	r.dropView()
	r.frozenOnDisk.Store(0)
	r.log.Info("restored", "index", s.st.applied.Index, "keys", s.st.counters.keys)
	// The removal of the old tables follows the new state in the order of commits, so no
	// crash keeps it alone. If the removal is lost, the next Open makes up for it.
	if err := r.db.removeUnused(old.layout); err != nil {
		r.log.Warn("the old tables remain until the next start", "error", err)
	}
	return nil
}

// accepts returns an error unless the state of an image may replace the replica's.
func (r *Replica) accepts(st *state) error {
	old := r.current.Load()
	if st.applied.Index < old.applied.Index || st.applied.Index == old.applied.Index && r.Damage() == nil {
		return fmt.Errorf("%w: at index %d, applied %d", ErrImageOld, st.applied.Index, old.applied.Index)
	}
	return nil
}

// switchTo makes a state current whose tables are in place. Until the next flush the
// record is in memory only, and the log must not be cut: the tables may be on disk before
// it.
func (r *Replica) switchTo(st *state) error {
	key := stateKey(r.shard)
	b := r.db.eng.NewBatch(false)
	b.Set(key, sealedState(nil, key, st))
	return errors.Join(r.publish(b, st), b.Close())
}

// stage reads an image into tables under a fresh space.
func (r *Replica) stage(src *watchedSource) (*staged, error) {
	f := newFrameReader(src)
	st, header, err := readHeader(f)
	if err != nil {
		return nil, err
	}
	if st.desc.Shard != uint64(r.shard) {
		return nil, fmt.Errorf("%w: it is of shard %d", ErrImageCorrupt, st.desc.Shard)
	}
	if err := r.accepts(st); err != nil {
		return nil, err
	}
	in, err := r.db.eng.NewIngestion()
	if err != nil {
		return nil, err
	}
	l := loader{st: st, header: header, in: in.(*staging.Ingestion), dir: r.db.partial.dir}
	if err = l.begin(f, r.db.spaces); err == nil {
		err = l.load(f)
	}
	if err != nil && src.failed {
		l.in.Tables.Paths = l.in.Tables.Paths[l.saved:] // the others belong to the checkpoint
	} else if l.saved > 0 {
		err = errors.Join(err, l.dir.Release(r.shard))
	}
	if err != nil {
		return nil, closeWith(in, err)
	}
	return &staged{r: r, st: st, in: in}, nil
}

func readHeader(f *frameReader) (st *state, header []byte, err error) {
	if err := f.magic(); err != nil {
		return nil, nil, err
	}
	kind, content, _, err := f.frame()
	if err != nil {
		return nil, nil, err
	}
	if kind != frameHeader {
		return nil, nil, fmt.Errorf("%w: it has no header", ErrImageCorrupt)
	}
	header = bytes.Clone(content)
	if st, err = decodeState(content, false); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrImageCorrupt, err)
	}
	return st, header, nil
}

// loader checks the records of an image and adds them to an ingestion.
type loader struct {
	st     *state
	header []byte
	in     *staging.Ingestion
	dir    staging.Dir
	saved  int // tables in the checkpoint

	records  uint64 // of this stream
	bytes    int64  // of the records, with those of earlier streams
	counted  counters
	open     openTxns
	expiring [2]int64 // keys with an expiry: by their records, by the index
	byID     [2]int64 // requests with a fingerprint: by time, by id
	last     []byte   // key before
	lastUser []byte   // user key of the newest data record before
	key      []byte
	user     []byte
}

// begin continues the shard's checkpoint if the stream says so. Otherwise it discards that, and
// chooses fresh spaces.
func (l *loader) begin(f *frameReader, spaces *spaceIDs) error {
	kind, err := f.peek()
	if err != nil {
		return err
	}
	if kind == frameResume {
		_, position, _, err := f.frame()
		if err != nil {
			return err
		}
		return l.resume(position)
	}
	space, homeSpace, err := spaces.allocatePair()
	if err != nil {
		return err
	}
	l.st.layout = placeAt(l.st.desc, space, homeSpace)
	l.in.Tables.Name = fmt.Sprint("space-", space)
	return l.dir.Discard(l.st.shard())
}

func (l *loader) load(f *frameReader) error {
	for {
		kind, content, before, err := f.frame()
		if err != nil {
			return err
		}
		switch kind {
		case frameBlock:
			if err := l.block(content); err != nil {
				return err
			}
		case frameEnd:
			want := append(binary.BigEndian.AppendUint64(nil, l.records), before...)
			if !bytes.Equal(content, want) {
				return fmt.Errorf("%w: its end does not match what came before", ErrImageCorrupt)
			}
			if l.counted != l.st.counters || l.open != l.st.openTxns || l.expiring[0] != l.expiring[1] || l.byID[0] != l.byID[1] {
				return fmt.Errorf("%w: its counters do not match its records", ErrImageCorrupt)
			}
			return f.end()
		default:
			return fmt.Errorf("%w: a frame of kind %d", ErrImageCorrupt, kind)
		}
	}
}

// block adds the records of one frame.
func (l *loader) block(content []byte) error {
	for len(content) > 0 {
		var local, value []byte
		var ok bool
		if local, content, ok = cutBlob(content); !ok {
			return fmt.Errorf("%w: a block is malformed", ErrImageCorrupt)
		}
		if value, content, ok = cutBlob(content); !ok {
			return fmt.Errorf("%w: a block is malformed", ErrImageCorrupt)
		}
		if len(local) == 0 {
			return fmt.Errorf("%w: a record: %w", ErrImageCorrupt, errChecksum)
		}
		space := l.st.pieces[0].space
		if local[0] == tableByIssued || local[0] == tableRequests {
			space = l.st.homes[0].space
		}
		l.key = append(spacePrefix(l.key[:0], space), local...)
		if bytes.Compare(l.key, l.last) <= 0 {
			return fmt.Errorf("%w: its records are out of order", ErrImageCorrupt)
		}
		l.last = append(l.last[:0], l.key...)
		sealed, err := unseal(l.key, value)
		if err == nil {
			err = l.count(sealed)
		}
		if err != nil {
			return fmt.Errorf("%w: a record: %w", ErrImageCorrupt, err)
		}
		if err := l.in.Add(l.key, value); err != nil {
			return err
		}
		l.records++
		l.bytes += int64(len(local) + len(value))
		if err := l.checkpoint(); err != nil {
			return err
		}
	}
	return nil
}

// cutBlob splits off a length and as many bytes.
func cutBlob(b []byte) (blob, rest []byte, ok bool) {
	n, m := binary.Uvarint(b)
	if m <= 0 || n > uint64(len(b)-m) {
		return nil, nil, false
	}
	return b[m : m+int(n)], b[m+int(n):], true
}

// count checks one record at l.key and adds it to the counters.
func (l *loader) count(content []byte) error {
	switch l.key[spaceBytes] {
	case tableData:
		return l.countData(content)
	case tableChanges:
		_, user, ok := parseIndexKey(l.key)
		if !ok || !l.st.owns(user) {
			return errChecksum
		}
		_, err := decodeChange(content)
		return err
	case tableExpiry:
		l.expiring[1]++
		_, user, ok := parseIndexKey(l.key)
		if !ok || !l.st.owns(user) || len(content) > 0 {
			return errChecksum
		}
		return nil
	case tableDeadlines, tableLeases, tableAttached, tableRevisions:
		if n := headerBytes + beforeKey(l.key[spaceBytes]); len(l.key) < n || !l.st.owns(l.key[n:]) {
			return errChecksum
		}
		return nil
	case tableLocks, tableDecisions:
		return l.countAttempt(content)
	case tableByIssued:
		at, ok := atOfIssued(l.key[headerBytes:])
		if !ok {
			return errChecksum
		}
		if at.fingerprint() != 0 {
			l.byID[0]++
		}
		h := &l.st.homes[0]
		h.count++
		h.lastMs = max(h.lastMs, at.issuedMs())
		return nil
	case tableRequests:
		l.byID[1]++
		if at, ok := atOfRequest(l.key[headerBytes:]); !ok || at.fingerprint() == 0 || len(content) > 0 {
			return errChecksum
		}
		return nil
	default:
		return errChecksum
	}
}

// countAttempt counts a lock or a decision.
func (l *loader) countAttempt(content []byte) error {
	row := &kvpb.Attempt{}
	if err := proto.Unmarshal(content, row); err != nil || row.Id == nil {
		return errChecksum
	}
	if l.key[spaceBytes] == tableDecisions {
		l.open.decisions++
		if !l.st.owns(row.Anchor) || !bytes.Equal(l.key, decisionKey(nil, l.st.pieces[0].space, row)) {
			return errChecksum
		}
		return nil
	}
	if len(row.Keys) != 1 || !l.st.owns(row.Keys[0].Key) || !bytes.Equal(l.key[headerBytes:], row.Keys[0].Key) {
		return errChecksum
	}
	l.open = l.open.union(openTxns{locked: kv.Version(row.Keys[0].Lock), locks: 1})
	return nil
}

func (l *loader) countData(content []byte) error {
	user, _, ok := parseDataKey(l.user[:0], l.key)
	if !ok || !l.st.owns(user) {
		return errChecksum
	}
	l.user = user
	rec, err := decodeRecord(content)
	if err != nil {
		return err
	}
	newest := l.lastUser == nil || !bytes.Equal(l.lastUser, user)
	l.lastUser = append(l.lastUser[:0], user...)
	if rec.tombstone {
		return nil
	}
	l.counted.bytes += int64(len(user) + len(rec.value))
	if newest {
		l.counted.keys++
		if rec.expiresMs != 0 {
			l.expiring[0]++
		}
	}
	return nil
}
