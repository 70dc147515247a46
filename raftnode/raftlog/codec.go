package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/codec"
	"github.com/quorate-db/quorate/kv"
)

// An entry is stored as
//
//	format(1) type(1) flags(1) term(uvarint)
//	[seconds(varint) nanoseconds(uvarint)]      if flagAppendedAt
//	[length(uvarint) extensions]                if flagExtensions
//	data … crc32c(4, little endian)
//
// and a value or record as format(1) payload … crc32c(4). The checksum also covers the key,
// which is not stored with it. So an entry in the wrong place is detected like one with a
// flipped bit.
const (
	entryFormat = 1
	valueFormat = 1

	flagAppendedAt = 1 << 0
	flagExtensions = 1 << 1
	flagsKnown     = flagAppendedAt | flagExtensions

	checksumBytes = 4
)

// checksum returns the checksum of a key and its stored value.
func checksum(key, body []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli) // the library builds it only once
	return crc32.Update(crc32.Update(0, table, key), table, body)
}

// appendChecksum appends the checksum to a stored value.
func appendChecksum(body, key []byte) []byte {
	return binary.LittleEndian.AppendUint32(body, checksum(key, body))
}

// unseal checks a stored value against its key and returns the part before the checksum. The
// error is not yet a kv.Error.
func unseal(key, stored []byte) ([]byte, error) {
	n := len(stored) - checksumBytes
	if n < 1 {
		return nil, fmt.Errorf("too short: %d bytes", len(stored))
	}
	if want, got := binary.LittleEndian.Uint32(stored[n:]), checksum(key, stored[:n]); want != got {
		return nil, fmt.Errorf("checksum is %08x, want %08x", got, want)
	}
	return stored[:n], nil
}

// sealValue returns the stored form of a payload.
func sealValue(key, payload []byte) []byte {
	out := make([]byte, 0, 1+len(payload)+checksumBytes)
	out = append(out, valueFormat)
	out = append(out, payload...)
	return appendChecksum(out, key)
}

// openValue decodes a value of sealValue. The payload aliases stored.
func openValue(key, stored []byte) ([]byte, error) {
	body, err := unseal(key, stored)
	if err != nil {
		return nil, corrupt(key, err)
	}
	if body[0] != valueFormat {
		return nil, unknownFormat("a value", body[0], valueFormat)
	}
	return body[1:], nil
}

func entryFlags(log *raft.Log) (flags byte) {
	if !log.AppendedAt.IsZero() {
		flags |= flagAppendedAt
	}
	if len(log.Extensions) > 0 {
		flags |= flagExtensions
	}
	return flags
}

// encodedBytes returns the exact length of encodeEntry's result.
func encodedBytes(log *raft.Log) int {
	flags := entryFlags(log)
	n := 3 + uvarintBytes(log.Term) + len(log.Data) + checksumBytes
	if flags&flagAppendedAt != 0 {
		var scratch [binary.MaxVarintLen64]byte
		n += binary.PutVarint(scratch[:], log.AppendedAt.Unix()) + uvarintBytes(uint64(log.AppendedAt.Nanosecond()))
	}
	if flags&flagExtensions != 0 {
		n += uvarintBytes(uint64(len(log.Extensions))) + len(log.Extensions)
	}
	return n
}

func uvarintBytes(v uint64) int {
	var scratch [binary.MaxVarintLen64]byte
	return binary.PutUvarint(scratch[:], v)
}

// encodeEntry appends the stored form of an entry to dst, which must be empty
// (its capacity is used).
func encodeEntry(dst, key []byte, log *raft.Log) []byte {
	flags := entryFlags(log)
	dst = append(dst, entryFormat, byte(log.Type), flags)
	dst = binary.AppendUvarint(dst, log.Term)
	if flags&flagAppendedAt != 0 {
		dst = binary.AppendVarint(dst, log.AppendedAt.Unix())
		dst = binary.AppendUvarint(dst, uint64(log.AppendedAt.Nanosecond()))
	}
	if flags&flagExtensions != 0 {
		dst = binary.AppendUvarint(dst, uint64(len(log.Extensions)))
		dst = append(dst, log.Extensions...)
	}
	dst = append(dst, log.Data...)
	return appendChecksum(dst, key)
}

// decodeEntry decodes an entry of encodeEntry. The entry does not alias stored.
func decodeEntry(key, stored []byte, index uint64, out *raft.Log) error {
	body, err := unseal(key, stored)
	if err != nil {
		return corrupt(key, err)
	}
	if body[0] != entryFormat {
		return unknownFormat("an entry", body[0], entryFormat)
	}
	r := codec.Reader{Rest: body[1:]}
	log := raft.Log{Index: index, Type: raft.LogType(r.Byte())}
	flags := r.Byte()
	log.Term = r.Uvarint()
	if flags&flagAppendedAt != 0 {
		seconds := r.Varint()
		log.AppendedAt = time.Unix(seconds, int64(r.Uvarint())).UTC()
	}
	if flags&flagExtensions != 0 {
		log.Extensions = r.Copy(r.Uvarint())
	}
	log.Data = r.Copy(uint64(len(r.Rest)))
	if r.Failed || flags&^flagsKnown != 0 {
		return corrupt(key, errors.New("the checksum is correct, but the entry cannot be decoded"))
	}
	*out = log
	return nil
}

// corrupt is the error of L3.
func corrupt(key []byte, cause error) error {
	return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "raft log: %s is corrupt: %w", describeKey(key), cause)
}

// unknownFormat returns the error for data of another release. It is not corruption, but the
// replica must stop too.
func unknownFormat(what string, got, newest byte) error {
	return kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "raft log: %w", kv.UnknownFormat(what, int(got), int(newest)))
}
