package client

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

func TestErrorsAndExplanationsHaveTheRequestID(t *testing.T) {
	const id = "3f2a9c01d4e5b6a7"
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(headerRequestID, id)
		if r.Header.Get("Quorate-Explain") == "true" {
			w.Header().Set("Server-Timing", `sync;dur=12.500;desc="waiting for the disk", total;dur=12.500`)
		}
		if strings.HasSuffix(r.URL.Path, "absent") {
			http.Error(w, `{"code":"not_found","detail":"no such key"}`, http.StatusNotFound)
		} else {
			http.Error(w, `{"code":"corrupt","detail":"damaged"}`, http.StatusInternalServerError)
		}
	}))
	defer node.Close()
	c, err := New(Config{Endpoints: []string{node.URL}, EndpointsOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for key, want := range map[string]string{"absent": "not_found: no such key", "k": "corrupt: damaged [request " + id + "]"} {
		var got []Explanation
		_, err := c.Get(WithExplain(t.Context(), func(e Explanation) { got = append(got, e) }), key, ReadOptions{})
		if e, ok := errors.AsType[*Error](err); !ok || e.RequestID != id || e.Error() != want {
			t.Fatalf("%s: %#v", key, err)
		}
		if text := StableText(fmt.Errorf("get: %w", err)); strings.Contains(text, id) || !strings.HasPrefix("get: "+want, text) {
			t.Errorf("%s: the stable text is %q", key, text)
		}
		phases := []Phase{{Name: "sync", DurationMs: 12.5, Description: "waiting for the disk"}}
		if len(got) != 1 || got[0].RequestID != id || !slices.Equal(got[0].Phases, phases) {
			t.Errorf("%s: %+v", key, got)
		}
	}
}
