package httpd

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"net/http/httptest"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
)

func TestCursorFormats(t *testing.T) {
	req := kv.ScanRequest{Start: []byte("a"), End: []byte("z"), KeysOnly: true}
	pinned.Bytes(t, "cursor", cursorFormat, []byte(encodeCursor(&req, []byte("m"), 7)))

	first := append(binary.BigEndian.AppendUint64([]byte{1}, scanHash(&req)), 'm')
	first = binary.BigEndian.AppendUint32(first, crc32.Checksum(first, crc32.MakeTable(crc32.Castagnoli)))
	if err := resume(&req, base64.RawURLEncoding.EncodeToString(first)); err != nil || string(req.Start) != "m" || req.Read.At != 0 {
		t.Errorf("a cursor of format 1: %+v, %v", req, err)
	}
}

// Shards remember fingerprints. If they changed, a retry across an upgrade would be refused.
func TestFingerprintsArePinned(t *testing.T) {
	for _, level := range []int{1, 2} {
		r := httptest.NewRequest("PUT", "/v1/kv/a?ttl=1h", nil)
		r.Header.Set("Content-Type", "text/plain")
		r.Header.Set("If-Match", `"7"`)
		x := exchange{s: &Server{opts: Options{FoundedAtLevel1: func() bool { return level == 1 }}}, r: r, method: r.Method}
		pinned.Bytes(t, "fingerprint", level, binary.BigEndian.AppendUint64(nil, x.fingerprint([]byte("body"))))
	}
}
