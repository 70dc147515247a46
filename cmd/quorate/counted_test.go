package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A running node counts a request once by its route, and once as an operation.
func TestNodeCountsOperations(t *testing.T) {
	n := startCanary(t)
	root := "Bearer " + strings.TrimSpace(string(n.file(t, n.rootFile)))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	send := func(method, path string) string {
		req, err := http.NewRequestWithContext(t.Context(), method, n.endpoint+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", root)
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
	send(http.MethodPost, "/v1/batch") // refused: it has no body
	page := ""
	for until := time.Now().Add(time.Minute); !strings.Contains(page, `route="/v1/batch"`); time.Sleep(10 * time.Millisecond) {
		if page = send(http.MethodGet, "/metrics"); time.Now().After(until) {
			t.Fatalf("the route is not counted:\n%s", page)
		}
	}
	// That scrape may have read the operations before it read the routes.
	if want := `quorate_operations_total{op="batch",result="not-applied"} 1` + "\n"; !strings.Contains(send(http.MethodGet, "/metrics"), want) {
		t.Errorf("/metrics lacks %s", want)
	}
}
