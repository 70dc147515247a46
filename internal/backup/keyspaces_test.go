package backup

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
)

var keyspaceApp = Keyspace{
	Name: "app", Prefix: []byte("app/"), Stage: stageOpen, QuotaBytes: 1 << 20, DefaultTTL: kv.Duration(time.Hour), History: kv.Duration(time.Minute),
}

func TestKeyspacesPinned(t *testing.T) {
	item := client.Item{Key: "app/a", Value: []byte("v"), Version: 7, Revision: 5, CreateRevision: 2, Writes: 3, Lease: -9, LeaseTTL: time.Minute}
	data, err := json.Marshal([]any{Index{Format: formatRules, Keyspaces: []Keyspace{keyspaceApp}}, lineOf(&item)})
	if err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "keyspaces", formatRules, data)
}

// TestKeyspacesThatAreNotLoaded restores into a cluster that refuses to create keyspaces.
func TestKeyspacesThatAreNotLoaded(t *testing.T) {
	from := newCluster(t)
	from.put(t, "app/a", "1", client.PutOptions{})
	from.put(t, "plain", "1", client.PutOptions{})
	b := from.backup(t, t.TempDir())
	for _, c := range []struct {
		stage, prefix, err string
		keys               int
	}{
		{stage: stageDropping, keys: 1},
		{stage: stageOpen, prefix: "pl", keys: 1},
		{stage: stageOpen, prefix: "app/a", err: "restored as a whole"},
		{stage: stageOpen, err: "keyspace app: conflict"},
	} {
		b.Keyspaces = []Keyspace{keyspaceApp}
		b.Keyspaces[0].Stage = c.stage
		to := newCluster(t)
		_, err := b.Restore(t.Context(), to.Client, Order{Prefix: c.prefix}, &Progress{})
		if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) || to.data.Len() != c.keys {
			t.Errorf("%+v: %d keys, %v", c, to.data.Len(), err)
		}
	}
}
