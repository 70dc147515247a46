package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// net/http sends a write again by itself when a reused connection breaks. A refusal of that
// repetition says nothing about the first one.
func TestRefusedRepetitionLeavesTheOutcomeUnknown(t *testing.T) {
	var puts atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		switch puts.Add(1) {
		case 1:
			w.Header().Set("Quorate-Version", "7")
			w.WriteHeader(http.StatusNoContent)
		case 2:
			panic(http.ErrAbortHandler)
		default:
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, `{"code":"forbidden","outcome":"not-applied"}`)
		}
	}))
	defer node.Close()
	c, err := New(Config{Endpoints: []string{node.URL}, EndpointsOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Put(t.Context(), "k", nil, PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(t.Context(), "k", nil, PutOptions{}); !IsOutcomeUnknown(err) {
		t.Errorf("got %v, want an unknown outcome", err)
	}
}
