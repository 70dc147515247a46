package store

import (
	"bytes"
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// This file has the state of a keyspace and its stages. docs/internals/keyspaces.md has the invariants
// K1 to K6.

// keyspaceState is what a keyspace counts. It is zero in a plain shard.
type keyspaceState struct {
	revision  int64
	compacted int64
	oldest    int64 // no row of tableRevisions is below it
	liveBytes int64
	leases    int64
	// While it is dropped: no key is left below dropFrom, and nothing at all once it is emptied.
	dropFrom []byte
	emptied  bool
}

func appendKeyspace(dst []byte, k *keyspaceState) []byte {
	var emptied int64
	if k.emptied {
		emptied = 1
	}
	return appendBlob(appendNumbers(dst, k.revision, k.compacted, k.oldest, k.liveBytes, k.leases, emptied), k.dropFrom)
}

func (f *fieldReader) keyspace() (k keyspaceState) {
	var emptied int64
	f.numbers(&k.revision, &k.compacted, &k.oldest, &k.liveBytes, &k.leases, &emptied)
	k.emptied, k.dropFrom = emptied != 0, f.blob()
	return k
}

func appendNumbers(dst []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

func (f *fieldReader) numbers(into ...*int64) {
	for _, n := range into {
		*n = int64(f.Uvarint())
	}
}

func (s *state) isKeyspace() bool { return s.desc.Keyspace != nil }

func (s *state) stage() kvpb.KeyspaceStage { return s.desc.Keyspace.GetStage() }

func (s *state) isOpen() bool { return s.stage() == kvpb.KeyspaceStage_STAGE_OPEN }

// keyspaceStatus returns nil for a plain shard.
func (s *state) keyspaceStatus() *kvpb.KeyspaceStatus {
	if !s.isKeyspace() {
		return nil
	}
	return &kvpb.KeyspaceStatus{
		Stage: s.stage(), Revision: s.ks.revision, CompactedRevision: s.ks.compacted,
		Keys: s.counters.keys, LiveBytes: s.ks.liveBytes, RetainedBytes: s.counters.bytes, Leases: s.ks.leases,
	}
}

// Keyspace returns the rules and the figures of the replica's keyspace, nil for a plain shard. It reads
// no data. The rules are shared: do not change them.
func (r *Replica) Keyspace() (*kvpb.Keyspace, *kvpb.KeyspaceStatus) {
	st := r.current.Load()
	return st.desc.Keyspace, st.keyspaceStatus()
}

// changeKeyspace applies COMMAND_KEYSPACE at version v.
func (a *shapeApplier) changeKeyspace(ch *kvpb.ShapeChange, v kv.Version) (*kvpb.Result, error) {
	st := &a.st
	was, next := st.desc.Keyspace, ch.Keyspace
	if proto.Equal(was, next) {
		return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Index: st.applied.Index, Descriptor_: st.desc}, nil
	}
	res := a.checkExpected(ch, false)
	if why := st.whyUnchangeable(next); res == nil && why != "" {
		res = conflict("%s", why)
	}
	if res != nil {
		res.Descriptor_ = st.desc
		return res, nil
	}
	switch {
	case next == nil:
		st.ks = keyspaceState{}
	case was == nil:
		st.ks = keyspaceState{oldest: 1}
		a.makeRevision(1, v)
	case next.Stage == kvpb.KeyspaceStage_STAGE_OPEN && !st.isOpen(): // K6
		floor := kv.RevisionFloor(st.applied.NowMs)
		a.makeRevision(max(st.ks.revision+1, floor), v)
		st.ks.compacted = st.ks.revision
		if err := a.leases.renewAll(); err != nil {
			return nil, err
		}
	}
	err := a.reshaped(a.describeAs(func(d *kvpb.ShardDescriptor) { d.Keyspace, d.Generation = next, d.Generation+1 }))
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Index: st.applied.Index, Descriptor_: st.desc}, err
}

// whyUnchangeable returns why the shard cannot take on other rules, "" if it can.
func (s *state) whyUnchangeable(next *kvpb.Keyspace) string {
	switch was := s.desc.Keyspace; {
	case next == nil:
		if !s.ks.emptied {
			return "the keyspace has not been dropped and emptied"
		}
	case was != nil:
		if next.Name != was.Name || next.Stage < was.Stage && !(next.Recovered && s.isOpen()) {
			return "a keyspace keeps its name, and does not go back to an earlier stage"
		}
	case len(s.desc.Start) == 0 || !bytes.Equal(s.desc.End, kv.PrefixEnd(s.desc.Start)):
		return "the shard's range is not a prefix"
	case s.counters.keys > 0:
		return "there are keys under the prefix"
	case s.locks > 0:
		return "there are locks under the prefix"
	}
	return ""
}

// recoverKeyspace makes the state of a successor pass through loading if it is a keyspace: it may lack
// revisions that clients have seen (K6). lost is the only shard that it succeeds, or nil.
func (s *state) recoverKeyspace(lost *state) error {
	d := proto.Clone(s.desc).(*kvpb.ShardDescriptor)
	switch {
	case lost != nil && lost.isKeyspace() && bytes.Equal(lost.desc.Start, d.Start) && bytes.Equal(lost.desc.End, d.End):
		if d.Keyspace.GetName() != lost.desc.Keyspace.Name || d.Keyspace.Stage < lost.stage() {
			d.Keyspace = proto.Clone(lost.desc.Keyspace).(*kvpb.Keyspace)
		}
		s.ks = lost.ks
	case d.Keyspace == nil:
		return nil
	case s.counters.keys > 0: // they are older than the keyspace, and have no revisions
		d.Keyspace = nil
	default:
		s.ks = keyspaceState{revision: 1}
	}
	if k := d.Keyspace; k.GetStage() == kvpb.KeyspaceStage_STAGE_OPEN {
		k.Stage, k.Recovered = kvpb.KeyspaceStage_STAGE_LOADING, true
	}
	return s.describe(d)
}

// nextStage returns the command that opens a recovered keyspace or ends a drop, nil if neither is due.
func (s *state) nextStage() *kvpb.Command {
	ch := &kvpb.ShapeChange{Generation: s.desc.Generation}
	if k := s.desc.Keyspace; k.GetRecovered() && k.Stage == kvpb.KeyspaceStage_STAGE_LOADING {
		ch.Keyspace = proto.Clone(k).(*kvpb.Keyspace)
		ch.Keyspace.Stage, ch.Keyspace.Recovered = kvpb.KeyspaceStage_STAGE_OPEN, false
	} else if !s.ks.emptied {
		return nil
	}
	return &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_KEYSPACE, Shape: ch}
}

// sweepDropped removes keys and rows of a keyspace that is dropped, at version v.
func (a *sweepApplier) sweepDropped(v kv.Version, left *int) (more bool, err error) {
	st := &a.st
	if st.stage() != kvpb.KeyspaceStage_STAGE_DROPPING || st.ks.emptied || st.locked != 0 {
		return false, nil
	}
	defer a.txn.reset()
	keys, err := a.records.liveKeys(st.ks.dropFrom, st.desc.End, *left)
	if err != nil {
		return false, err
	}
	for _, key := range keys {
		t, err := a.records.touch(key)
		if err != nil {
			return false, err
		}
		t.remove()
		st.ks.dropFrom = key
	}
	a.records.commitTxn(v)
	*left = max(*left-len(keys), 0)
	var rows [][]byte
	for _, table := range [...]byte{tableDeadlines, tableLeases, tableAttached, tableRevisions} {
		err := eachRow(a.newest(), st, table, nil, nil, func(key, _ []byte) (bool, error) {
			rows = append(rows, bytes.Clone(key))
			return len(rows) < *left, nil
		})
		if err != nil {
			return false, err
		}
	}
	for _, key := range rows {
		a.batch.Delete(key)
		if key[spaceBytes] == tableLeases {
			st.ks.leases--
		}
	}
	st.ks.emptied = len(rows) == 0 && st.counters.keys == 0
	return !st.ks.emptied, nil
}

// row returns the engine key of a row about the whole keyspace. It ends in the prefix, because shards
// share spaces.
func (s *state) row(table byte, numbers ...int64) []byte {
	return append(append(tablePrefix(nil, s.pieces[0].space, table), bigEndian(numbers...)...), s.desc.Start...)
}

func bigEndian(numbers ...int64) (out []byte) {
	for _, n := range numbers {
		out = binary.BigEndian.AppendUint64(out, uint64(n))
	}
	return out
}

// numberOf returns the i-th number in the engine key of a row.
func numberOf(key []byte, i int) int64 { return int64(binary.BigEndian.Uint64(key[headerBytes+8*i:])) }

// setRow writes a row whose content is numbers.
func (a *applyBatch) setRow(key []byte, numbers ...int64) {
	a.vbuf = appendNumbers(append(a.vbuf[:0], 0, 0, 0, 0), numbers...)
	a.setSealed(key, a.vbuf)
}

// readNumbers reads what setRow wrote.
func readNumbers(content []byte, into ...*int64) error {
	f := readFields(content)
	if f.numbers(into...); f.Failed || len(f.Rest) > 0 {
		return errChecksum
	}
	return nil
}

// eachRow visits the replica's rows of a table in [lower, upper) until visit returns false. Key and
// content are valid during the call.
func eachRow(src iterSource, s *state, table byte, lower, upper []byte, visit func(key, content []byte) (bool, error)) (err error) {
	m, err := openMerged(src, s.indexSources(table), table, lower, upper)
	if err != nil {
		return err
	}
	defer func() { err = closeWith(m, err) }()
	for ok := m.First(); ok; ok = m.Next() {
		content, err := m.content()
		if err != nil {
			return err
		}
		if more, err := visit(m.Key(), content); !more || err != nil {
			return err
		}
	}
	return m.Error()
}

// eachRowOf is eachRow for the rows that begin with a number.
func eachRowOf(src iterSource, s *state, table byte, n int64, visit func(key, content []byte) (bool, error)) error {
	return eachRow(src, s, table, bigEndian(n), kv.PrefixEnd(bigEndian(n)), visit)
}
