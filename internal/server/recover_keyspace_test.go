package server

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A recovered keyspace keeps its keys, and never repeats a revision that the lost nodes may have made.
// One that a newer shard overlaps was dropped meanwhile.
func TestRecoverKeyspaces(t *testing.T) {
	dir := t.TempDir()
	n := openAlone(t, dir)
	put := func(name string) (revision int64) {
		eventually(t, func(ctx context.Context) error {
			op := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte(name + "/a")}
			written, err := n.Router().Txn(ctx, &kvpb.Txn{Keyspace: name, Then: []*kvpb.Op{op}}, nil)
			revision = written.Result.GetRevision()
			return err
		})
		return revision
	}
	for _, name := range []string{"dropped", "kept"} {
		eventually(t, func(ctx context.Context) error {
			return n.Control().SetKeyspace(ctx, []byte(name+"/"), &kvpb.Keyspace{Name: name, Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: 1000})
		})
		put(name)
	}
	hold(t, n, 20, 50, "dropped/m", "dropped/n", true)
	closeNode(t, n)
	floor := kv.RevisionFloor(time.Now().UnixMilli())
	if _, err := Recover(t.Context(), dir, slog.New(slog.DiscardHandler), func(string, kv.NodeID) error { return nil }); err != nil {
		t.Fatal(err)
	}
	n = openAlone(t, dir)
	defer closeNode(t, n)
	if revision := put("kept"); revision <= max(floor, 3) {
		t.Errorf("revision %d after the recovery, want more than %d", revision, floor)
	}
	eventually(t, func(ctx context.Context) error {
		r, err := n.Router().Get(ctx, []byte("kept/a"), kv.ReadOptions{})
		if err == nil && r.Item.GetCreateRevision() != 2 {
			t.Errorf("got %v, want the key of before", r.Item)
		}
		return err
	})
}
