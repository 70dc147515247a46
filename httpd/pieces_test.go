package httpd

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// A stream encodes a large value in pieces. The result is the same as in one piece.
func TestStreamsSendLargeValuesInPieces(t *testing.T) {
	for _, unit := range []string{"a", "é\"\x01", "€", "😀a", "\xff\x00"} {
		for _, size := range []int{valuePieceBytes + 1, 3*streamWriteBytes + 1} {
			item := &kvpb.Item{Key: []byte("k"), Value: bytes.Repeat([]byte(unit), size/len(unit)+1), Version: 7, ContentType: "a/b"}
			sent := httptest.NewRecorder()
			x := &exchange{s: &Server{log: slog.New(slog.DiscardHandler)}, w: sent, r: httptest.NewRequest("GET", "/", nil)}
			w := lineWriter{x: x, rc: http.NewResponseController(sent)}
			if !w.item(item, false) || len(x.buf) > streamWriteBytes+100 || !w.flush() {
				t.Errorf("%d times %q: %d bytes are left in the buffer", size, unit, len(x.buf))
			}
			if !bytes.Equal(sent.Body.Bytes(), appendItemMembers(nil, item, false)) {
				t.Errorf("%d times %q is encoded differently", size, unit)
			}
		}
	}
}
