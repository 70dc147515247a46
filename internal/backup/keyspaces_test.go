package backup

import (
	"encoding/json"
	"errors"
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
		{stage: stageDropping, keys: 2}, // a key without a revision was written after the drop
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

// A keyspace was created and dropped while no follower ran. Verify and Restore agree on each moment.
func TestChangesUnderOtherKeyspaces(t *testing.T) {
	from, dir := newCluster(t), directory(t.TempDir())
	base := from.backup(t, string(dir))
	out, v := newPacker(), base.Version
	for _, e := range []client.WatchEvent{
		{Type: client.EventPut, Item: client.Item{Key: "plain", Version: v + 1}},
		{Type: client.EventPut, Item: client.Item{Key: "app/a", Version: v + 2, Revision: 2, Lease: 7}},
		{Type: client.EventDelete, Item: client.Item{Key: "app/a", Version: v + 3, Revision: 3}},
	} {
		if err := out.add(lineOfChange(&e), &e.Item); err != nil {
			t.Fatal(err)
		}
	}
	data, err := out.finishChanges(header{Format: formatKeys})
	if err = errors.Join(err, dir.Put(t.Context(), changesDir+"/"+changesName(v, v+3, base.Cluster, data), data)); err != nil {
		t.Fatal(err)
	}
	for at, restorable := range map[kv.Version]bool{v + 1: true, v + 2: false, v + 3: true} {
		b, err := Open(t.Context(), dir, at)
		if err != nil {
			t.Fatal(err)
		}
		to := newCluster(t)
		_, err = b.Restore(t.Context(), to.Client, Order{}, &Progress{})
		for _, err := range []error{err, b.Verify(t.Context(), &Progress{})} {
			if restorable != (err == nil) || restorable != (to.data.Len() == 1) || err != nil && !strings.Contains(err.Error(), "--at "+(v+1).String()) {
				t.Errorf("after %d changes: %d keys, %v", at-v, to.data.Len(), err)
			}
		}
	}
}
