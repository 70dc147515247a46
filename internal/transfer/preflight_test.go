package transfer

import (
	"fmt"
	"maps"
	"net/http"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// A dry run and an import end alike, and neither writes anything if it fails.
func TestDryRunFailsWhereImportWould(t *testing.T) {
	const file = "a=1\ntiny/a=12345\ntiny/b=12345\nz=1\n" // 11 bytes for each key in tiny/
	keyspace := func(stage string, quota int) map[string]response {
		k := fmt.Sprintf(`{"name":"tiny","prefix":"tiny/","stage":%q,"quota_bytes":%d,"usage":{"bytes":7}}`, stage, quota)
		return map[string]response{"/v1/keyspaces": {http.StatusOK, `{"keyspaces":[` + k + `]}`}, "/v1/keyspaces/tiny": {http.StatusOK, k}}
	}
	token := func(grants string) map[string]response {
		return map[string]response{"/v1/tokens/self": {http.StatusOK, `{"grants":[` + grants + `]}`}}
	}
	for i, c := range []struct {
		canned   map[string]response
		existing bulk.Existing
		want     kv.Code
	}{
		{keyspace("open", 22), bulk.Replace, ""},
		{keyspace("open", 21), bulk.Replace, kv.CodeStorageFull},
		{keyspace("open", 18), bulk.Keep, ""},
		{keyspace("open", 17), bulk.Keep, kv.CodeStorageFull},
		{keyspace("loading", 100), bulk.Keep, kv.CodeConflict},
		{token(`{"role":"reader"}`), bulk.Keep, kv.CodeForbidden},
		{token(`{"role":"writer"},{"role":"writer","prefix":"tiny/b","deny":true}`), bulk.Replace, kv.CodeForbidden},
		{token(`{"role":"writer"},{"role":"writer","prefix":"m","deny":true}`), bulk.Replace, ""},
		{map[string]response{"/v1/batch": {http.StatusInsufficientStorage, `{"code":"storage_full","retryable":false}`}}, bulk.Replace, kv.CodeStorageFull},
	} {
		db, f := newCluster(t), checked(t, file)
		db.canned = c.canned
		if _, err := db.Txn(t.Context(), client.Txn{Then: []client.Op{client.PutOp("tiny/a", []byte("0"))}}); err != nil {
			t.Fatal(err)
		}
		untouched := func() bool { return maps.Equal(db.pairs(t), pairs{"tiny/a": "0"}) }
		counted, err := f.DryRun(t.Context(), db.Client, c.existing, &bulk.Progress{})
		if client.CodeOf(err) != c.want || (err == nil) != (c.want == "") || !untouched() {
			t.Errorf("case %d: the dry run leaves %q: %v", i, db.pairs(t), err)
		}
		got, err := f.Import(t.Context(), db.Client, c.existing, &bulk.Progress{})
		if client.CodeOf(err) != c.want || untouched() != (c.want != "") || err == nil && got != counted {
			t.Errorf("case %d: the import leaves %q: %+v after %+v, %v", i, db.pairs(t), got, counted, err)
		}
	}
}

func TestDryRunWithANarrowToken(t *testing.T) {
	c := newCluster(t)
	c.canned = map[string]response{"/v1/tokens/self": {http.StatusOK, `{"grants":[{"role":"writer","prefix":"a"}]}`}}
	if got, err := checked(t, "a=1").DryRun(t.Context(), c.Client, bulk.Refuse, &bulk.Progress{}); err != nil || !got.QuotaUnknown {
		t.Errorf("got %+v, %v", got, err)
	}
}
