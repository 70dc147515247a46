// Package codec reads the fields of messages and records that are encoded by hand.
package codec

import "encoding/binary"

// Reader consumes fields from the front of Rest. After the first mismatch, Failed is set and
// everything reads as zero, so the caller checks once, at the end.
type Reader struct {
	Rest   []byte
	Failed bool
}

// Take reads n bytes, which alias the input.
func (in *Reader) Take(n uint64) []byte {
	if in.Failed || n > uint64(len(in.Rest)) {
		in.Failed = true
		return nil
	}
	out := in.Rest[:n:n]
	in.Rest = in.Rest[n:]
	return out
}

// Byte reads one byte.
func (in *Reader) Byte() byte {
	if b := in.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Bool reads a byte that is 0 or 1.
func (in *Reader) Bool() bool {
	b := in.Byte()
	if b > 1 {
		in.Failed = true
	}
	return b == 1
}

// Fixed64 reads eight bytes, little endian.
func (in *Reader) Fixed64() uint64 {
	if b := in.Take(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// Uvarint reads an unsigned integer.
func (in *Reader) Uvarint() uint64 {
	if in.Failed {
		return 0
	}
	v, n := binary.Uvarint(in.Rest)
	if n <= 0 {
		in.Failed = true
		return 0
	}
	in.Rest = in.Rest[n:]
	return v
}

// Varint reads a signed integer.
func (in *Reader) Varint() int64 {
	if in.Failed {
		return 0
	}
	v, n := binary.Varint(in.Rest)
	if n <= 0 {
		in.Failed = true
		return 0
	}
	in.Rest = in.Rest[n:]
	return v
}

// Bytes reads a length of at most limit, and as many bytes, which alias the input.
func (in *Reader) Bytes(limit uint64) []byte {
	n := in.Uvarint()
	if n > limit {
		in.Failed = true
	}
	return in.Take(n)
}

// Copy reads n bytes into a new slice, which is nil if n is 0.
func (in *Reader) Copy(n uint64) []byte { return append([]byte(nil), in.Take(n)...) }
