package httpd

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestFence(t *testing.T) {
	r := newRig(t)
	lock := r.want(r.do("PUT", keyPrefix+"jobs/night%20=%22,", "web-1"), 201).header.Get("ETag")
	other := r.want(r.do("PUT", keyPrefix+"other", "web-1"), 201).header.Get("ETag")
	held, lost := "jobs/night%20=%22%2C="+lock, `jobs/night%20=%22%2C="12"`
	writes := []struct{ method, target, body string }{
		{"PUT", keyPrefix + "k", `"v"`},
		{"POST", keyPrefix + "n?op=add&delta=1", ""},
		{"POST", keyPrefix + "k?op=touch&ttl=1m", ""},
		{"POST", "/v1/txn", `{"then":[{"op":"put","key":"k","value":"v"}]}`},
		{"POST", "/v1/txn", `{"if":[{"key":"k","exists":false}],"then":[],"else":[{"op":"put","key":"k","value":"v"}]}`},
		{"POST", "/v1/batch", `{"atomic":true,"ops":[{"op":"put","key":"k","value":"v"}]}`},
		{"DELETE", keyPrefix + "k", ""},
		{"DELETE", "/v1/kv?prefix=k", ""},
	}
	for _, w := range writes {
		before := r.data.version
		for _, fence := range []string{lost, held + ", " + lost, `none="12"`} {
			a := r.want(r.do(w.method, w.target, w.body, append(asJSON, "Quorate-Fence", fence)...), 412, "fence_lost", "not-applied")
			if !strings.Contains(a.body, "acquire it again") {
				t.Errorf("%s", a.body)
			}
		}
		if r.data.version != before {
			t.Errorf("%s %s was applied without its lock", w.method, w.target)
		}
		if a := r.do(w.method, w.target, w.body, append(asJSON, "Quorate-Fence", held+", other="+other)...); a.status >= 300 {
			t.Errorf("%s %s under a lock: %d %s", w.method, w.target, a.status, a.body)
		}
	}

	// Conditions of the request itself count as without a fence.
	r.want(r.do("PUT", keyPrefix+"k", "v", "If-Match", "*", "Quorate-Fence", held), 412, "condition_failed")
	body := `{"if":[{"key":"other","exists":true},{"key":"k","exists":true}],"then":[]}`
	if a := r.want(r.do("POST", "/v1/txn", body, append(asJSON, "Quorate-Fence", held)...), 412); !strings.Contains(a.body, `"failed_guard":1`) {
		t.Errorf("%s", a.body)
	}

	for _, bad := range []string{"", "k", "k=12", `k="12`, `k="x"`, `k="0"`, `%4="12"`, held + ","} {
		r.want(r.do("PUT", keyPrefix+"k", "v", "Quorate-Fence", bad), 400, "invalid", "not-applied")
	}
	r.want(r.do("PUT", keyPrefix+"k", "v", "Quorate-Fence", held, "Idempotency-Key", "a"), 201)
	r.want(r.do("PUT", keyPrefix+"k", "v", "Idempotency-Key", "a"), 422)
}

// TestFencedBatch: a batch has the same results under a lock as without one, and one id has one effect.
func TestFencedBatch(t *testing.T) {
	ops := `{"ops":[{"op":"put","key":"a","value":"1"},{"op":"put","key":"b","value":"x","if_absent":true},{"op":"add","key":"n","delta":2},
		{"op":"add","key":"text","delta":1},{"op":"put","key":"a","value":"2","if_absent":true},{"op":"touch","key":"none","ttl":"1m"},
		{"op":"delete","key":"b","if_match":"12"},{"op":"put","key":"c","value":"3"},{"op":"add","key":"n","delta":3}]}`
	want := []int{201, 201, 200, 409, 412, 404, 412, 201, 200}
	statuses := func(body string) (out []int) {
		var results struct {
			Results []struct {
				Status int
				Code   string
			}
		}
		if err := json.Unmarshal([]byte(body), &results); err != nil {
			t.Fatalf("%s: %v", body, err)
		}
		for _, r := range results.Results {
			out = append(out, r.Status)
			if r.Status == 412 && r.Code == "fence_lost" {
				out[len(out)-1] = -412
			}
		}
		return out
	}
	for _, fenced := range []bool{false, true} {
		r := newRig(t)
		r.want(r.do("PUT", keyPrefix+"text", "abc"), 201)
		lock := r.want(r.do("PUT", keyPrefix+"lock", "web-1"), 201).header.Get("ETag")
		headers := append(asJSON, "Idempotency-Key", "once")
		if fenced {
			headers = append(headers, "Quorate-Fence", "lock="+lock)
		}
		for range 2 {
			if got := statuses(r.want(r.do("POST", "/v1/batch", ops, headers...), 200).body); !slices.Equal(got, want) {
				t.Errorf("fenced %t: %v, want %v", fenced, got, want)
			}
			if !fenced {
				break // the fake does not remember parts
			}
		}
		if n := r.do("GET", keyPrefix+"n", "").body; n != "5" {
			t.Errorf("fenced %t: the counter is %s", fenced, n)
		}
	}

	r := newRig(t)
	got := statuses(r.want(r.do("POST", "/v1/batch", ops, append(asJSON, "Quorate-Fence", `lock="12"`)...), 200).body)
	if len(r.data.items) != 0 || slices.ContainsFunc(got, func(status int) bool { return status != -412 }) {
		t.Errorf("without the lock: %v, and %d keys", got, len(r.data.items))
	}
}

// TestFencedRangeDelete deletes more keys than one transaction may.
func TestFencedRangeDelete(t *testing.T) {
	const fencedPageKeys = kv.OpsMax / 2 // what the gateway deletes in one transaction
	r := newRig(t)
	lock := "lock=" + r.want(r.do("PUT", keyPrefix+"lock", "web-1"), 201).header.Get("ETag")
	for i := range 3*fencedPageKeys + 1 {
		key := fmt.Sprintf("k%05d", i)
		r.data.items[key] = itemOf(key)
	}
	r.want(r.do("DELETE", "/v1/kv?prefix=k", "", "Quorate-Fence", `lock="12"`), 412, "fence_lost", "not-applied")
	pages := 0
	r.data.fail = func(_ context.Context, method string) error {
		if method == "Txn" {
			pages++
		}
		return nil
	}
	a := r.want(r.do("DELETE", "/v1/kv?prefix=k", "", "Quorate-Fence", lock), 200)
	if want := fmt.Sprintf(`{"deleted":%d}`, 3*fencedPageKeys+1); a.body != want || pages != 4 || len(r.data.items) != 1 {
		t.Errorf("%s in %d steps, want %s in 4; %d keys are left", a.body, pages, want, len(r.data.items))
	}
	if a := r.want(r.do("DELETE", "/v1/kv?all=true", "", "Quorate-Fence", lock), 200); a.body != `{"deleted":1}` {
		t.Errorf("%s", a.body)
	}
}
