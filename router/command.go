package router

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// The field numbers of kvpb.Command and kvpb.RequestID that encode and appendTo write by hand,
// so that a retry with another id or generation need not encode the transactions again. A test
// compares them with the schema.
const (
	fieldCommandRequest    protowire.Number = 2
	fieldCommandGeneration protowire.Number = 7
	fieldCommandCountLive  protowire.Number = 12
	fieldIDHi              protowire.Number = 1
	fieldIDLo              protowire.Number = 2
	fieldIDIssuedMs        protowire.Number = 3
	fieldIDFingerprint     protowire.Number = 4
	fieldIDWaits           protowire.Number = 5
	suffixBytesMax                          = 2 + 3*9 + 11 + 2 + 11
)

// requestID is a kvpb.RequestID by value.
type requestID struct {
	hi, lo      uint64
	issuedMs    int64
	fingerprint uint64
	waits       bool // see kvpb.RequestID
	minted      bool // made by this router, not by the caller
}

// command is an encoded write.
type command struct {
	txns       []*kvpb.Txn
	keys       extent
	body       []byte    // all but request id and generation
	data       []byte    // body, request id, generation; nil before the first attempt
	id         requestID // zero: none is sent
	versions   uint32
	format     uint32     // of the log entries that may hold it
	after      kv.Version // see proposal.Proposal
	addsNoData bool       // a lock of a transaction that only reads or deletes
	locksRange bool       // a step that locks the range of a condition
	countsLive bool       // body has kvpb.Command.CountLive
	impatient  bool       // fail at a lock instead of waiting for it
	spread     bool       // a transaction names several keys, so attempts name the shard's generation
	generation uint64     // the generation in data
}

// proposal returns the proposal of one attempt. data is the result of encode.
func (c *command) proposal(data []byte) proposal.Proposal {
	followsLock := c.after != 0
	return proposal.Proposal{
		EntryCommand:  kv.EntryCommand{Data: data, Versions: c.versions, Format: c.format},
		After:         c.after,
		SkipDiskCheck: followsLock || c.addsNoData,
	}
}

// identify returns the id of a request: the caller's, or a new one. A caller's id without a
// fingerprint gets the fingerprint of txns.
func (r *Router) identify(given *kvpb.RequestID, txns []*kvpb.Txn) requestID {
	if given == nil {
		return r.mint()
	}
	id := requestID{hi: given.Hi, lo: given.Lo, issuedMs: given.IssuedMs, fingerprint: given.Fingerprint, waits: given.Waits}
	if id.fingerprint == 0 {
		id.fingerprint = fingerprintOf(txns)
	}
	return id
}

// newCommand encodes transactions under an id. If they are a part of a request, ordinals are
// their numbers in it.
func newCommand(txns []*kvpb.Txn, id requestID, ordinals []uint32) (*command, error) {
	body, err := encodeBody(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: txns, Ordinals: ordinals})
	if err != nil {
		return nil, err
	}
	c := &command{
		txns: txns, keys: extentOf(txns...), body: body, versions: uint32(len(txns)), id: id,
		spread: slices.ContainsFunc(txns, func(txn *kvpb.Txn) bool { return extentOf(txn).severalKeys() }),
	}
	if c.format = formatOf(txns...); id.waits {
		c.format = max(c.format, kv.EntryFormatTransactions)
	}
	return c, nil
}

// newStep encodes a command of a transaction over several shards. Its version is above after.
func newStep(kind kvpb.CommandKind, attempt *kvpb.Attempt, after kv.Version) (*command, error) {
	body, err := encodeBody(&kvpb.Command{Kind: kind, Attempt: attempt})
	if err != nil {
		return nil, err
	}
	return &command{keys: extentOfKeys(attempt.Keys), body: body, versions: 1, format: kv.EntryFormatTransactions, after: after}, nil
}

// newDecision encodes the command that commits a transaction over several shards. own are its keys
// in the shard that decides, and attempt has the others.
func newDecision(txn *kvpb.Txn, own []*kvpb.LockedKey, id requestID, attempt *kvpb.Attempt, after kv.Version) (*command, error) {
	txns := []*kvpb.Txn{txn}
	body, err := encodeBody(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_DECIDE, Txns: txns, Attempt: attempt})
	if err != nil {
		return nil, err
	}
	return &command{txns: txns, keys: extentOfKeys(own), body: body, id: id, versions: 1, format: max(kv.EntryFormatTransactions, formatOf(txn)), after: after}, nil
}

// encodeBody encodes a command and leaves room for its request id and generation.
func encodeBody(msg *kvpb.Command) ([]byte, error) {
	opts := proto.MarshalOptions{Deterministic: true}
	size := opts.Size(msg)
	body, err := opts.MarshalAppend(make([]byte, 0, size+suffixBytesMax), msg)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "encode the request: %w", err)
	}
	if len(body) > kv.EntryBytesMax-entryOverheadBytes {
		return nil, kv.Errorf(kv.CodeTooLarge, kv.OutcomeNotApplied, "the request takes %d bytes in the log; the limit is %d", len(body), kv.EntryBytesMax-entryOverheadBytes)
	}
	return body, nil
}

// decidedByShard reports whether the command is one transaction of several keys. Even if these
// seem to lie in several shards, it goes to the shard of its smallest key: only that shard
// knows whether the transaction was applied before (invariant 5).
func (c *command) decidedByShard() bool { return c.spread && len(c.txns) == 1 }

// encode returns the command for a shard of the given generation. It does not change what it
// returned before, because replicas keep it.
func (c *command) encode(generation uint64) []byte {
	if !c.spread {
		generation = 0
	}
	if c.data != nil && c.generation == generation {
		return c.data
	}
	b := c.body // has capacity for one suffix
	if c.data != nil {
		b = append(make([]byte, 0, len(b)+suffixBytesMax), b...)
	}
	if c.id != (requestID{}) {
		b = c.id.appendTo(b)
	}
	c.data, c.generation = b, generation
	if generation != 0 {
		c.data = protowire.AppendTag(c.data, fieldCommandGeneration, protowire.VarintType)
		c.data = protowire.AppendVarint(c.data, generation)
	}
	return c.data
}

// entryOverheadBytes is reserved for the encoding of a log entry around a command.
const entryOverheadBytes = 1 << 10

// setID changes the id that later attempts carry.
func (c *command) setID(id requestID) {
	// Copy the body: what was sent before uses the capacity behind it.
	c.id, c.data, c.body = id, nil, append(make([]byte, 0, len(c.body)+suffixBytesMax), c.body...)
}

// mint returns a new unique request id.
func (r *Router) mint() requestID {
	var raw [16]byte
	rand.Read(raw[:]) // never returns an error
	return requestID{
		hi:       binary.LittleEndian.Uint64(raw[:8]),
		lo:       binary.LittleEndian.Uint64(raw[8:]),
		issuedMs: max(r.now().UnixMilli(), r.seenMs.Load()),
		minted:   true,
	}
}

// appendTo appends the id as the field `request` of a Command.
func (id requestID) appendTo(b []byte) []byte {
	size := 3*9 + protowire.SizeTag(fieldIDIssuedMs) + protowire.SizeVarint(uint64(id.issuedMs))
	if id.waits {
		size += 2
	}
	b = protowire.AppendTag(b, fieldCommandRequest, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = protowire.AppendTag(b, fieldIDHi, protowire.Fixed64Type)
	b = protowire.AppendFixed64(b, id.hi)
	b = protowire.AppendTag(b, fieldIDLo, protowire.Fixed64Type)
	b = protowire.AppendFixed64(b, id.lo)
	b = protowire.AppendTag(b, fieldIDIssuedMs, protowire.VarintType)
	b = protowire.AppendVarint(b, uint64(id.issuedMs))
	b = protowire.AppendTag(b, fieldIDFingerprint, protowire.Fixed64Type)
	b = protowire.AppendFixed64(b, id.fingerprint)
	if id.waits {
		b = protowire.AppendVarint(protowire.AppendTag(b, fieldIDWaits, protowire.VarintType), 1)
	}
	return b
}

// page derives the id of the page of a range delete that begins at pos. It does not depend on
// the shard that owns pos.
func (id requestID) page(pos []byte) requestID {
	h := sha256.New()
	var own [16]byte
	binary.BigEndian.PutUint64(own[:8], id.hi)
	binary.BigEndian.PutUint64(own[8:], id.lo)
	h.Write(own[:])
	h.Write(pos)
	sum := h.Sum(nil)
	id.hi, id.lo = binary.BigEndian.Uint64(sum), binary.BigEndian.Uint64(sum[8:])
	return id
}

// fingerprintOf returns a hash of all transactions of a request.
func fingerprintOf(txns []*kvpb.Txn) uint64 {
	var d xxhash.Digest
	d.Reset()
	opts := proto.MarshalOptions{Deterministic: true}
	for _, txn := range txns {
		var size [8]byte
		encoded, err := opts.Marshal(txn)
		if err != nil {
			continue // sending it will fail with the same error
		}
		binary.BigEndian.PutUint64(size[:], uint64(len(encoded)))
		d.Write(size[:])
		d.Write(encoded)
	}
	return notZero(d.Sum64())
}

// notZero replaces 0, which means that there is no fingerprint.
func notZero(x uint64) uint64 {
	if x == 0 {
		return 1
	}
	return x
}
