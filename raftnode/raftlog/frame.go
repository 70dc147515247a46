package raftlog

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/codec"
	"github.com/quorate-db/quorate/kv"
)

// A segment is a sequence of frames. A frame holds the writes that share one sync:
//
//	stamp(8)      the store's random salt plus the segment's number
//	previous(4)   where the frame before it ends; for a segment's first frame, in the segment before
//	length(4)     of the entries
//	length(4)     of the directory
//	crc32c(4)     of the entries
//	crc32c(4)     of the directory
//	crc32c(4)     of the header up to here
//	entries       as encodeEntry writes them, each with its own checksum
//	directory     a sequence of operations
//
// Fixed-size integers are little endian. An operation is a kind and uvarints:
//
//	opRun    shard incarnation first last count size…
//	opBatch  sequence length, then a batch in Pebble's encoding
//
// opRun states that a replica's log is now first to last, and that the last count of these entries
// are in this frame. Files are reused, so other frames may follow a segment's end. The stamp
// tells them apart, and no user's value can imitate it.
const (
	frameHeaderBytes = 32

	opRun   = 1
	opBatch = 2
)

// operation is one write.
type operation struct {
	// opRun, if replica is set:
	replica replica
	run     run
	logs    []*raft.Log // when it is encoded
	sizes   []uint32    // of those, when it is decoded

	// opBatch, if batch is set:
	sequence uint64
	batch    []byte
}

// bytes returns about how much the operation adds to a frame.
func (o *operation) bytes() int {
	n := len(o.batch)
	for _, log := range o.logs {
		n += len(log.Data) + len(log.Extensions)
	}
	return n
}

// frame is a frame whose header and directory match their checksums.
type frame struct {
	previous           uint32
	entries, directory []byte
	entriesSum         uint32
}

func (f frame) bytes() int { return frameHeaderBytes + len(f.entries) + len(f.directory) }

// whole reports whether the entries match their checksum too.
func (f frame) whole() bool { return checksum(nil, f.entries) == f.entriesSum }

// frameEncoder reuses its buffers from one frame to the next.
type frameEncoder struct{ data, directory []byte }

// encode returns a frame, and its directory. Both are valid until the next call.
func (e *frameEncoder) encode(stamp uint64, previous uint32, ops []*operation) (data, directory []byte) {
	size := frameHeaderBytes
	for _, o := range ops {
		size += o.bytes() + 64*(1+len(o.logs))
	}
	data, directory = slices.Grow(e.data[:0], size)[:frameHeaderBytes], e.directory[:0]
	for _, o := range ops {
		switch {
		case o.batch != nil:
			directory = appendUvarints(append(directory, opBatch), o.sequence, uint64(len(o.batch)))
			directory = append(directory, o.batch...)
		case o.replica != replica{}:
			directory = appendUvarints(append(directory, opRun),
				uint64(o.replica.shard), o.replica.incarnation, o.run.first, o.run.last, uint64(len(o.logs)))
			for _, log := range o.logs {
				at, n := len(data), encodedBytes(log)
				data = slices.Grow(data, n)[:at+n]
				encodeEntry(data[at:at], o.replica.logKey(log.Index), log)
				directory = appendUvarints(directory, uint64(n))
			}
		}
	}
	entries := data[frameHeaderBytes:]
	header := binary.LittleEndian.AppendUint64(data[:0], stamp)
	for _, v := range [...]uint32{previous, uint32(len(entries)), uint32(len(directory)), checksum(nil, entries), checksum(nil, directory)} {
		header = binary.LittleEndian.AppendUint32(header, v)
	}
	binary.LittleEndian.PutUint32(data[len(header):], checksum(nil, header))
	e.data, e.directory = append(data, directory...), directory
	return e.data, e.directory
}

func appendUvarints(out []byte, values ...uint64) []byte {
	for _, v := range values {
		out = binary.AppendUvarint(out, v)
	}
	return out
}

// readHeader returns the field previous of the header that data begins with, false if there is no
// header with that stamp.
func readHeader(data []byte, stamp uint64) (previous uint32, ok bool) {
	const summed = frameHeaderBytes - checksumBytes
	if len(data) < frameHeaderBytes || binary.LittleEndian.Uint64(data) != stamp || checksum(nil, data[:summed]) != binary.LittleEndian.Uint32(data[summed:]) {
		return 0, false
	}
	return binary.LittleEndian.Uint32(data[8:]), true
}

// readFrame returns the frame that data begins with. It aliases data.
func readFrame(data []byte, stamp uint64) (f frame, ok bool) {
	if f.previous, ok = readHeader(data, stamp); !ok {
		return frame{}, false
	}
	field := func(at int) uint32 { return binary.LittleEndian.Uint32(data[at:]) }
	entries, directory, rest := uint64(field(12)), uint64(field(16)), data[frameHeaderBytes:]
	if entries+directory > uint64(len(rest)) {
		return frame{}, false
	}
	f.entries, f.directory, f.entriesSum = rest[:entries], rest[entries:entries+directory], field(20)
	return f, checksum(nil, f.directory) == field(24)
}

// findHeader returns the offset of the first header in data with a stamp, -1 if there is none.
func findHeader(data []byte, stamp uint64) int {
	pattern := binary.LittleEndian.AppendUint64(nil, stamp)
	for at := 0; ; at++ {
		skip := bytes.Index(data[at:], pattern)
		if skip < 0 {
			return -1
		}
		at += skip
		if _, ok := readHeader(data[at:], stamp); ok {
			return at
		}
	}
}

var errDirectory = kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "raft log: the checksum of a frame is correct, but it cannot be decoded")

// eachOperation decodes a directory. The operation is valid only during the call.
func eachOperation(directory []byte, do func(*operation) error) error {
	var o operation
	for r := (codec.Reader{Rest: directory}); len(r.Rest) > 0; {
		o = operation{sizes: o.sizes[:0]}
		switch r.Byte() {
		case opRun:
			o.replica = replica{kv.ShardID(r.Uvarint()), r.Uvarint()}
			o.run = run{first: r.Uvarint(), last: r.Uvarint()}
			count := r.Uvarint()
			r.Failed = r.Failed || o.run.first > o.run.last || count > o.run.last-o.run.first+1 || count > 0 && o.run.first == 0
			for ; count > 0 && !r.Failed; count-- {
				o.sizes = append(o.sizes, uint32(r.Uvarint()))
			}
		case opBatch:
			o.sequence = r.Uvarint()
			o.batch = r.Copy(r.Uvarint())
			r.Failed = r.Failed || o.batch == nil
		default:
			r.Failed = true
		}
		if r.Failed {
			return errDirectory
		}
		if err := do(&o); err != nil {
			return err
		}
	}
	return nil
}
