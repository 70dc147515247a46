package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/codec"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// The formats of the state record. A keyspace has stateFormatKeyspace, and another state with locks or
// decisions has stateFormat, so that a release that does not know them stops.
const (
	stateFormatKeyspace = 4
	stateFormat         = 3
	stateFormatPlain    = 2
)

// state is a replica's own record beside its tables. A published state is immutable: apply
// works on a copy.
type state struct {
	layout
	applied    kv.Applied
	descriptor []byte                // encoded
	desc       *kvpb.ShardDescriptor // decoded; read-only
	floors     floors
	counters   counters
	churn      churn
	ks         keyspaceState
	openTxns
	shape
	firstLevel bool // the rules of kv.Level1 still apply: see firstlevel.go
}

// floors only rise, except that a key with an early expiry lowers expireFrom, and that a merge
// takes the lower …From of both. The …From fields are where sweeps start: nothing is left below
// them. They only save work. requestFrom is never above requestFloor.
type floors struct {
	horizon      kv.Version // reads below it are refused
	collected    kv.Version // the greatest version of which a change was removed
	requestFloor int64      // an id is remembered if and only if it was issued at or above
	changeFrom   kv.Version
	requestFrom  int64
	expireFrom   int64
}

// counters are exact.
type counters struct {
	keys  int64 // that exist now
	bytes int64 // keys and values of all retained versions but tombstones
}

// newState is the state of an empty shard.
func newState(space, homeSpace uint64, d *kvpb.ShardDescriptor) (*state, error) {
	if err := checkDescriptor(d); err != nil {
		return nil, err
	}
	s := &state{}
	if err := s.describe(proto.Clone(d).(*kvpb.ShardDescriptor)); err != nil {
		return nil, err
	}
	s.layout = placeAt(s.desc, space, homeSpace)
	return s, nil
}

// describe sets the descriptor, which is not changed any more.
func (s *state) describe(d *kvpb.ShardDescriptor) (err error) {
	s.desc = d
	s.descriptor, err = proto.MarshalOptions{Deterministic: true}.Marshal(d)
	if err != nil {
		return fmt.Errorf("store: descriptor: %w", err)
	}
	return nil
}

func checkDescriptor(d *kvpb.ShardDescriptor) error {
	if d.GetShard() == 0 {
		return errors.New("store: a descriptor needs a shard id")
	}
	if len(d.End) > 0 && bytes.Compare(d.Start, d.End) >= 0 {
		return fmt.Errorf("store: shard %d: its range is empty", d.Shard)
	}
	return nil
}

func (s *state) shard() kv.ShardID { return kv.ShardID(s.desc.Shard) }

// owns reports whether a key is in the shard's range.
func (s *state) owns(key []byte) bool {
	return kv.ShardSpan(s.desc).Contains(key)
}

// appendState appends the format, the layout, numbers and blobs of a state;
// without the layout it is what images carry.
func appendState(dst []byte, s *state, withPlacement bool) []byte {
	format := byte(stateFormatPlain)
	if s.openTxns != (openTxns{}) {
		format = stateFormat
	}
	if s.isKeyspace() {
		format = stateFormatKeyspace
	}
	dst = append(dst, format)
	if withPlacement {
		dst = appendLayout(dst, &s.layout)
	}
	for _, n := range [...]uint64{
		s.applied.Index, s.applied.Term, s.applied.ConfigIndex,
		uint64(s.applied.LastVersion), uint64(s.applied.Ceiling), uint64(s.applied.NowMs),
		uint64(s.floors.horizon),
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	if !s.firstLevel {
		dst = binary.AppendUvarint(dst, uint64(s.floors.collected))
	}
	for _, n := range [...]uint64{
		uint64(s.floors.requestFloor), uint64(s.floors.changeFrom), uint64(s.floors.requestFrom), uint64(s.floors.expireFrom),
		uint64(s.counters.keys), uint64(s.counters.bytes),
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	if format == stateFormatKeyspace {
		dst = appendKeyspace(dst, &s.ks)
	}
	if format >= stateFormat {
		dst = appendOpen(dst, &s.openTxns)
	}
	dst = appendShape(dst, &s.shape)
	dst = appendBlob(dst, s.applied.Config)
	return appendBlob(dst, s.descriptor)
}

// appendOpen appends the figures of open transactions. It is also what digests cover.
func appendOpen(dst []byte, o *openTxns) []byte {
	for _, n := range [...]uint64{uint64(o.locked), uint64(o.locks), uint64(o.decisions)} {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// appendShape appends what fieldReader.shape reads. It is also what digests cover.
func appendShape(dst []byte, s *shape) []byte {
	for _, n := range [...]uint64{
		s.prepared.index, uint64(s.prepared.right.keys), uint64(s.prepared.right.bytes),
		s.frozen.index, uint64(s.frozen.into), uint64(s.frozen.last), uint64(s.frozen.ceiling), uint64(s.frozen.nowMs),
		uint64(s.absorbed), s.absorbedAt, s.refused,
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	return appendBlob(appendBlob(dst, s.prepared.key), s.siblingEncoded)
}

// fieldReader reads the fields of the state record and of rows.
type fieldReader struct{ codec.Reader }

func readFields(content []byte) *fieldReader { return &fieldReader{codec.Reader{Rest: content}} }

var errTruncated = errors.New("store: state record: truncated")

// count reads a number of elements that take at least one byte each.
func (f *fieldReader) count() int {
	n := f.Uvarint()
	if n > uint64(len(f.Rest)) {
		f.Failed = true
		return 0
	}
	return int(n)
}

// blob reads a blob; it aliases the record.
func (f *fieldReader) blob() []byte {
	n := f.count()
	if n == 0 {
		return nil
	}
	return f.Take(uint64(n))
}

func (f *fieldReader) layout() (p layout) {
	for range f.count() {
		c := piece{space: f.Uvarint()}
		c.start, c.end = f.blob(), f.blob()
		p.pieces = append(p.pieces, c)
	}
	for range f.count() {
		h := home{space: f.Uvarint()}
		copy(h.from[:], f.Take(uint64(len(h.from))))
		if f.Failed {
			break
		}
		h.count, h.lastMs = int64(f.Uvarint()), int64(f.Uvarint())
		p.homes = append(p.homes, h)
	}
	return p
}

func (f *fieldReader) shape() (s shape) {
	s.prepared.index, s.prepared.right.keys, s.prepared.right.bytes = f.Uvarint(), int64(f.Uvarint()), int64(f.Uvarint())
	s.frozen.index, s.frozen.into = f.Uvarint(), kv.ShardID(f.Uvarint())
	s.frozen.last, s.frozen.ceiling, s.frozen.nowMs = kv.Version(f.Uvarint()), kv.Version(f.Uvarint()), int64(f.Uvarint())
	s.absorbed, s.absorbedAt, s.refused = kv.ShardID(f.Uvarint()), f.Uvarint(), f.Uvarint()
	s.prepared.key = f.blob()
	s.siblingEncoded = f.blob()
	return s
}

// decodeLayout is decodeState for one of the two layouts of the record.
func decodeLayout(content []byte, withPlacement, firstLevel bool) (*state, error) {
	if len(content) == 0 || content[0] < stateFormatPlain || content[0] > stateFormatKeyspace {
		return nil, errors.New("store: state record: unknown format")
	}
	f := readFields(bytes.Clone(content[1:]))
	s := &state{firstLevel: firstLevel}
	if withPlacement {
		s.layout = f.layout()
	}
	s.applied.Index, s.applied.Term, s.applied.ConfigIndex = f.Uvarint(), f.Uvarint(), f.Uvarint()
	s.applied.LastVersion, s.applied.Ceiling, s.applied.NowMs = kv.Version(f.Uvarint()), kv.Version(f.Uvarint()), int64(f.Uvarint())
	s.floors.horizon = kv.Version(f.Uvarint())
	if !firstLevel {
		s.floors.collected = kv.Version(f.Uvarint())
	}
	s.floors.requestFloor = int64(f.Uvarint())
	s.floors.changeFrom, s.floors.requestFrom, s.floors.expireFrom = kv.Version(f.Uvarint()), int64(f.Uvarint()), int64(f.Uvarint())
	s.counters.keys, s.counters.bytes = int64(f.Uvarint()), int64(f.Uvarint())
	if content[0] == stateFormatKeyspace {
		s.ks = f.keyspace()
	}
	if content[0] >= stateFormat {
		s.locked, s.locks, s.decisions = kv.Version(f.Uvarint()), int64(f.Uvarint()), int64(f.Uvarint())
	}
	s.shape = f.shape()
	s.applied.Config = f.blob()
	s.descriptor = f.blob()
	if f.Failed {
		return nil, errTruncated
	}
	if len(f.Rest) > 0 {
		return nil, errors.New("store: state record: something follows its end")
	}
	if s.siblingEncoded != nil {
		s.sibling = &kvpb.ShardDescriptor{}
		if err := proto.Unmarshal(s.siblingEncoded, s.sibling); err != nil {
			return nil, fmt.Errorf("store: state record: sibling: %w", err)
		}
	}
	s.desc = &kvpb.ShardDescriptor{}
	if err := proto.Unmarshal(s.descriptor, s.desc); err != nil {
		return nil, fmt.Errorf("store: state record: descriptor: %w", err)
	}
	if err := checkDescriptor(s.desc); err != nil {
		return nil, err
	}
	if withPlacement {
		if !s.covers(s.desc.Start, s.desc.End) {
			return nil, fmt.Errorf("store: shard %d: its pieces are not its range: %w", s.desc.Shard, errChecksum)
		}
		s.bound()
	}
	return s, nil
}

// sealedState returns the state record as stored under key.
func sealedState(dst, key []byte, s *state) []byte {
	dst = appendState(append(dst[:0], 0, 0, 0, 0), s, true)
	seal(key, dst)
	return dst
}

// openState reads a stored state record.
func openState(key, value []byte) (*state, error) {
	content, err := unseal(key, value)
	if err != nil {
		return nil, fmt.Errorf("store: state record: %w", err)
	}
	return decodeState(content, true)
}
