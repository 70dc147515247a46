package httpd

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// writeOptions returns what the headers say about a write: its Idempotency-Key and its fences.
func (x *exchange) writeOptions(body []byte) (w gateway.Write, err error) {
	w.Fences, w.BadFences = x.fences()
	key, ok, err := x.header("Idempotency-Key")
	if err != nil || !ok {
		return w, err
	}
	if key == "" || len(key) > kv.IdempotencyKeyBytesMax {
		p := invalid("Idempotency-Key: want 1 to 255 characters")
		p.limit = kv.IdempotencyKeyBytesMax
		return w, p
	}
	w.Key, w.Fingerprint = key, x.fingerprint(body)
	return w, nil
}

// fingerprint hashes all that defines a request, each part with its
// length before it. It is never 0, which would mean "not checked". Shards remember it, so it must
// stay the same from release to release.
func (x *exchange) fingerprint(body []byte) uint64 {
	var d xxhash.Digest
	d.Reset()
	var n [8]byte
	// A Digest takes everything: its errors are always nil.
	part := func(b []byte) {
		binary.BigEndian.PutUint64(n[:], uint64(len(b)))
		d.Write(n[:])
		d.Write(b)
	}
	part([]byte(x.method))
	part([]byte(x.r.URL.Path))
	part([]byte(x.r.URL.RawQuery))
	for _, name := range [...]string{"Content-Type", "If-Match", "If-None-Match", headerFence} {
		values := x.r.Header[name]
		if name == headerFence && len(values) == 0 && x.s.opts.FoundedAtLevel1 != nil && x.s.opts.FoundedAtLevel1() {
			continue
		}
		binary.BigEndian.PutUint64(n[:], uint64(len(values)))
		d.Write(n[:])
		for _, v := range values {
			part([]byte(v))
		}
	}
	part(body)
	return max(d.Sum64(), 1)
}
