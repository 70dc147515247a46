package store

import (
	"bytes"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// What a log leaves in the engine and in an image shows both the formats and what commands do.
func TestFormatsArePinned(t *testing.T) {
	x := newCrossing(t)
	defer mustClose(t, x.db)
	check := func(format int) {
		t.Helper()
		st := x.right.current.Load()
		stored := sealedState(nil, stateKey(x.right.shard), st)
		if int(stored[checksumBytes]) != format {
			t.Fatalf("the state has format %d, want %d", stored[checksumBytes], format)
		}
		pinned.Bytes(t, "state", format, append(stateKey(x.right.shard), stored...))
		image, err := x.right.Image()
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, image)
		var b bytes.Buffer
		if _, err := image.WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		pinned.Bytes(t, "image", format, b.Bytes())
	}
	typed := put("typed", "value")
	typed.ContentType, typed.TtlMs = "text/plain", 60_000
	remembered := write(then(typed, put("old", "1"), put("removed", "1"), &kvpb.Op{Kind: kvpb.OpKind_OP_ADD, Key: []byte("sum"), Delta: -3}))
	remembered.Request = &kvpb.RequestID{Hi: 1, Lo: 2, IssuedMs: epochMs + 5, Fingerprint: 3}
	x.want(x.send(x.right, x.rl, remembered, 0), ok)
	x.want(x.send(x.right, x.rl, write(then(put("old", "2"), del("removed"), &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte("typed"), TtlMs: 9000})), 0), ok)
	check(stateFormatPlain)
	x.want(x.lock(attemptOf(1, locked("sum"))), ok)
	check(stateFormat)
}
