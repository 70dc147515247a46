package httpd

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func (a *fakeAdmin) Keyspaces(context.Context) []kv.KeyspaceInfo {
	const open = kvpb.KeyspaceStage_STAGE_OPEN
	return []kv.KeyspaceInfo{{Prefix: []byte("app/"), Wanted: &kvpb.Keyspace{Name: "k8s", QuotaBytes: 1 << 20, Stage: open}, Stage: open, Shard: 3}}
}

func (a *fakeAdmin) SetKeyspace(context.Context, []byte, *kvpb.Keyspace) error { return nil }

func (a *fakeAdmin) DropKeyspace(ctx context.Context, _ string) (kv.Operation, error) {
	return a.RemoveNode(ctx, 0xa2)
}

func TestKeyspacesAreShownToThoseWhoMayReadThem(t *testing.T) {
	g := newGuardedRig(t)
	for who, sees := range map[string]bool{"reader": true, "inside": true, "operator": true, "elsewhere": false} {
		if list := g.want(g.as(who, "GET", "/v1/keyspaces", ""), 200); strings.Contains(list.body, "k8s") != sees {
			t.Errorf("%s: %s", who, list.body)
		}
		if one := g.as(who, "GET", "/v1/keyspaces/k8s", ""); (one.status == 200) != sees {
			t.Errorf("%s: %d %s", who, one.status, one.body)
		}
	}
}

func TestBadOrdersOfKeyspaces(t *testing.T) {
	g := newGuardedRig(t)
	for _, body := range []string{
		`{"quota":1}`, `{} {}`, `{"prefix":""}`, `{"prefix":"a","prefix_b64":"YQ=="}`, `{"quota_bytes":0}`, `{"quota_bytes":140000000000}`,
		`{"default_ttl":"-1s"}`, `{"history":"31d"}`, `{"stage":"dropping"}`,
	} {
		g.want(g.as("admin", "PUT", "/v1/keyspaces/k8s", body), 400, "invalid", "not-applied")
	}
}

func TestAnOrderKeepsWhatItLeavesOut(t *testing.T) {
	old := kv.KeyspaceInfo{Prefix: []byte("a/"), Wanted: &kvpb.Keyspace{Name: "a", QuotaBytes: 1, HistoryMs: 5}}
	quota := int64(2)
	got, err := orderedKeyspace(old, &api.KeyspaceOrder{QuotaBytes: &quota})
	if err != nil || string(got.Prefix) != "a/" || !proto.Equal(got.Wanted, &kvpb.Keyspace{Name: "a", QuotaBytes: 2, HistoryMs: 5}) || old.Wanted.QuotaBytes != 1 {
		t.Errorf("%v, %v; before: %v", got, err, old)
	}
}
