package audit

import (
	"bytes"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
)

func TestLineFormat(t *testing.T) {
	text, _, err := encode(&line{Seq: 2, Time: "2026-01-02T03:04:05Z", Unlogged: 1, Prev: "00", Entry: &Entry{
		Node: "n", Token: "t", Name: "app", Method: "POST", Route: "/v1/tokens", Target: "x", From: "127.0.0.1", Status: 403, Code: "forbidden", Outcome: "not-applied",
	}})
	if err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "line", lineFormat, text)
	newer := bytes.Replace(text, []byte(`{`), []byte(`{"format":2,`), 1)
	if err := new(Verifier).File(bytes.NewReader(newer)); err == nil || !strings.Contains(err.Error(), "use a newer release") {
		t.Errorf("a line of a newer format: %v", err)
	}
}
