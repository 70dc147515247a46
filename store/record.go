package store

import (
	"encoding/binary"

	"github.com/quorate-db/quorate/kv"
)

const (
	recordPut       = 1
	recordTombstone = 2
	recordTouch     = 3 // only in the change index
	// recordRevised is added to the kind in a keyspace. Then revisions follow the kind.
	recordRevised = 0x10
)

// record is the content of one version of a key. Its slices alias what it was
// decoded from.
type record struct {
	tombstone   bool
	expiresMs   int64 // 0 = never
	contentType []byte
	value       []byte
	revised
}

// appendRecord appends the content of a put:
// kind, uvarint expires, uvarint length, content type, value.
func appendRecord(dst []byte, expiresMs int64, contentType string, value []byte) []byte {
	return appendBody(append(dst, recordPut), expiresMs, contentType, value)
}

// appendRevised is appendRecord for a key of a keyspace.
func appendRevised(dst []byte, r *revised, expiresMs int64, contentType string, value []byte) []byte {
	dst = appendNumbers(append(dst, recordPut|recordRevised), r.revision, r.created, r.writes, r.lease, r.leaseTTLMs)
	return appendBody(dst, expiresMs, contentType, value)
}

// revisedBytesMax bounds what appendRevised appends beyond appendRecord.
const revisedBytesMax = 5 * binary.MaxVarintLen64

func appendBody(dst []byte, expiresMs int64, contentType string, value []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(expiresMs))
	dst = binary.AppendUvarint(dst, uint64(len(contentType)))
	dst = append(dst, contentType...)
	return append(dst, value...)
}

// recordBytesMax bounds what appendRecord appends.
func recordBytesMax(contentType string, value []byte) int {
	return 1 + 2*binary.MaxVarintLen64 + len(contentType) + len(value)
}

// decodeRecord reads what appendRecord wrote, or a tombstone.
func decodeRecord(content []byte) (record, error) {
	if len(content) == 0 {
		return record{}, errChecksum
	}
	kind, rest := content[0], content[1:]
	if kind == recordTombstone && len(rest) == 0 {
		return record{tombstone: true}, nil
	}
	var r revised
	if kind == recordPut|recordRevised {
		f := readFields(rest)
		if f.numbers(&r.revision, &r.created, &r.writes, &r.lease, &r.leaseTTLMs); f.Failed || r.revision == 0 {
			return record{}, errChecksum
		}
		rest = f.Rest
	} else if kind != recordPut {
		return record{}, errChecksum
	}
	expires, n := binary.Uvarint(rest)
	if n <= 0 || expires > 1<<63-1 {
		return record{}, errChecksum
	}
	rest = rest[n:]
	size, n := binary.Uvarint(rest)
	if n <= 0 || size > uint64(len(rest)-n) {
		return record{}, errChecksum
	}
	rest = rest[n:]
	return record{expiresMs: int64(expires), contentType: rest[:size], value: rest[size:], revised: r}, nil
}

// openRecord checks and decodes the value of a data key.
func openRecord(key, value []byte) (record, error) {
	content, err := unseal(key, value)
	if err != nil {
		return record{}, err
	}
	return decodeRecord(content)
}

// changeEntry is the content of the change index: what happened to a key at a
// version, and what that superseded.
type changeEntry struct {
	deleted     bool
	touched     bool       // nothing was superseded: the key kept prevVersion
	prevVersion kv.Version // 0: the key was absent
	prevBytes   uint64     // of the superseded value
	revision    int64      // of a keyspace after the change; 0 elsewhere
}

func appendChange(dst []byte, c changeEntry) []byte {
	kind := byte(recordPut)
	switch {
	case c.deleted:
		kind = recordTombstone
	case c.touched:
		kind = recordTouch
	}
	if c.revision != 0 {
		dst = appendNumbers(append(dst, kind|recordRevised), c.revision)
	} else {
		dst = append(dst, kind)
	}
	dst = binary.AppendUvarint(dst, uint64(c.prevVersion))
	return binary.AppendUvarint(dst, c.prevBytes)
}

func decodeChange(content []byte) (changeEntry, error) {
	if len(content) < 3 || content[0]&^recordRevised < recordPut || content[0]&^recordRevised > recordTouch {
		return changeEntry{}, errChecksum
	}
	kind := content[0] &^ recordRevised
	c := changeEntry{deleted: kind == recordTombstone, touched: kind == recordTouch}
	if kind != content[0] {
		revision, n := binary.Uvarint(content[1:])
		if n <= 0 || revision == 0 {
			return changeEntry{}, errChecksum
		}
		c.revision, content = int64(revision), content[n:] // what follows is at 1 again
	}
	v, n := binary.Uvarint(content[1:])
	if n <= 0 {
		return changeEntry{}, errChecksum
	}
	c.prevVersion = kv.Version(v)
	size, m := binary.Uvarint(content[1+n:])
	if m <= 0 || 1+n+m != len(content) {
		return changeEntry{}, errChecksum
	}
	c.prevBytes = size
	return c, nil
}
