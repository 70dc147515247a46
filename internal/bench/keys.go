package bench

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

const (
	digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	// keyMark sets the keys of a benchmark apart from all others.
	keyMark = "~bench/"
	// keyLen is the length of a generated key without its prefix.
	keyLen = 11 + len(keyMark)
)

// keyOf returns the i-th key, such as "k~bench/V93GvQJww6": eleven characters of 0-9A-Za-z,
// different for each i, in no order, and keyMark after the first. The first character is
// uniformly distributed, so that every shard gets its share.
func keyOf(prefix string, i uint64) string {
	h := mix(i)
	b := make([]byte, 0, len(prefix)+keyLen)
	b = append(b, prefix...)
	b = append(b, digits[h%62])
	b = append(b, keyMark...)
	for len(b) < cap(b) {
		h /= 62
		b = append(b, digits[h%62])
	}
	return string(b)
}

// RandomKey returns one of the keys that Load writes.
func (c *Config) RandomKey() string { return keyOf(c.KeyPrefix, rand.Uint64N(c.Keys)) }

// KeyPrefixes returns the prefixes that all generated keys have, and no others.
func KeyPrefixes(prefix string) []string {
	out := make([]string, len(digits))
	for i := range digits {
		out[i] = prefix + digits[i:i+1] + keyMark
	}
	return out
}

// mix is the finalizer of SplitMix64 (Steele, Lea, Flood, OOPSLA 2014): a
// bijection of 64 bits.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// keyCounter counts the keys while clients insert more. A key counts once its insert and all
// earlier ones have been answered, so that clients only read keys that exist.
type keyCounter struct {
	next  atomic.Uint64 // the next index to insert
	ready atomic.Uint64 // all below were answered

	mu    sync.Mutex
	ahead map[uint64]struct{} // answered, but not all below were; guarded by mu
}

func newKeyCounter(n uint64) *keyCounter {
	c := &keyCounter{ahead: map[uint64]struct{}{}}
	c.next.Store(n)
	c.ready.Store(n)
	return c
}

func (c *keyCounter) count() uint64 { return c.ready.Load() }

// take returns an index to insert; a call of answered must follow.
func (c *keyCounter) take() uint64 { return c.next.Add(1) - 1 }

func (c *keyCounter) answered(i uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead[i] = struct{}{}
	n := c.ready.Load()
	for {
		if _, ok := c.ahead[n]; !ok {
			break
		}
		delete(c.ahead, n)
		n++
	}
	c.ready.Store(n)
}

// values returns random bytes cheaply: slices of one random buffer.
type values struct {
	buf  []byte
	size int
}

// valuesSpread is the number of different offsets in the buffer.
const valuesSpread = 64 << 10

func newValues(size int, seed uint64) *values {
	buf := make([]byte, size+valuesSpread)
	r := rand.New(rand.NewPCG(seed, 1))
	for i := range buf {
		buf[i] = byte(r.Uint32())
	}
	return &values{buf: buf, size: size}
}

func (v *values) draw(r *rand.Rand) []byte {
	at := r.IntN(valuesSpread)
	return v.buf[at : at+v.size : at+v.size]
}
