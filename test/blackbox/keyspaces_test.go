//go:build blackbox

package blackbox

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/test/harness"
)

// TestLifeOfAKeyspace creates a keyspace, uses it together with other keys, kills a node, drops the
// keyspace and creates it again.
func TestLifeOfAKeyspace(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	until := func(method, path, body string, status int, text string) string {
		t.Helper()
		return awaitResponse(t, method, c.Endpoint(1)+path, body, status, text)
	}
	until("PUT", "/v1/kv/app/k", "v", 0, "")
	until("PUT", "/v1/keyspaces/app", "{}", http.StatusConflict, "there are keys")
	until("GET", "/v1/keyspaces/app", "", http.StatusNotFound, "")
	until("DELETE", "/v1/kv?prefix=app/", "", 0, "")

	var space api.Keyspace
	read := func(body string) {
		t.Helper()
		if err := json.Unmarshal([]byte(body), &space); err != nil {
			t.Fatal(err)
		}
	}
	read(until("PUT", "/v1/keyspaces/app", `{"quota_bytes":100}`, 0, `"revision":1,`))
	until("POST", fmt.Sprintf("/v1/shards/%d/split?at=app/m", space.Shard), "", http.StatusConflict, "never split")
	until("POST", fmt.Sprintf("/v1/shards/%d/merge", space.Shard), "", http.StatusConflict, "stay apart")
	until("PUT", "/v1/kv/app/large", strings.Repeat("v", 200), http.StatusInsufficientStorage, "")
	until("PUT", "/v1/kv/app/k", strings.Repeat("v", 90), 0, "")
	until("GET", "/v1/problems", "", 0, "keyspace-near-quota")
	until("PUT", "/v1/keyspaces/app", `{"quota_bytes":1000}`, 0, `"quota_bytes":1000`)

	for _, other := range []string{"a", "z"} { // the keyspace locks, then it decides
		ops := `[{"op":"put","key":"` + other + `","value":"v"},{"op":"put","key":"app/k","value":"v"}]`
		until("POST", "/v1/txn", `{"then":`+ops+`}`, http.StatusUnprocessableEntity, `"outcome":"not-applied"`)
		until("GET", "/v1/kv/"+other, "", http.StatusNotFound, "")
		until("POST", "/v1/txn", `{"if":[{"key":"app/k","exists":true}],"then":[{"op":"put","key":"`+other+`","value":"v"}]}`, 0, "")
		until("POST", "/v1/batch", `{"ops":`+ops+`}`, 0, "")
	}
	until("DELETE", "/v1/kv?start=a&end=zz", "", 0, "")
	until("GET", "/v1/keyspaces/app", "", 0, `"bytes":0,`)
	until("PUT", "/v1/kv/app/k", "v", 0, "")

	if err := c.Kill(2); err != nil {
		t.Fatal(err)
	}
	read(until("GET", "/v1/keyspaces/app", "", 0, `"bytes":6,`))
	last := space.Usage.Revision
	until("DELETE", "/v1/keyspaces/app", "", http.StatusAccepted, "")
	until("GET", "/v1/keyspaces/app", "", http.StatusNotFound, "")
	until("GET", "/v1/kv/app/k", "", http.StatusNotFound, "")
	if read(until("PUT", "/v1/keyspaces/app", "{}", 0, `"usage"`)); space.Stage != "open" || space.Usage.Revision <= last {
		t.Errorf("after revision %d and a drop, it is %s at revision %d", last, space.Stage, space.Usage.Revision)
	}
}

// awaitResponse repeats a request until its response has a status, or with 0 any success, and contains a
// text. It returns the body.
func awaitResponse(t *testing.T, method, url, body string, status int, text string) string {
	t.Helper()
	var got harness.Answer
	harness.Eventually(t, method+" "+url, func(ctx context.Context) (err error) {
		got, err = harness.Do(ctx, method, url, body, 30*time.Second)
		if err == nil && (got.Status != status && (status != 0 || got.Status >= 300) || !strings.Contains(got.Body, text)) {
			err = fmt.Errorf("%d %s", got.Status, got.Body)
		}
		return err
	})
	return got.Body
}
