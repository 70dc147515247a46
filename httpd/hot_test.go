package httpd

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/history"
	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// oneNodeLoad is the load of a cluster in which one node answers.
type oneNodeLoad struct{ meter *load.Meter }

var silentNode = []kv.MissingNode{{Node: 0xa2, Name: "two", Why: "no answer"}}

func (l oneNodeLoad) Hot(_ context.Context, q load.Query) (load.Report, []kv.MissingNode) {
	return load.Merge(q, l.meter.Hot(q)), silentNode
}

func (oneNodeLoad) History(_ context.Context, sinceMs int64) ([]history.Point, []kv.MissingNode) {
	return []history.Point{{TimeMs: sinceMs, Nodes: 1, Reads: 1.5, Latencies: map[int]uint32{0: 1}, DiskUsed: 7}}, silentNode
}

// hotAdmin reports a hot key in the only shard of hotCluster.
type hotAdmin struct{ *fakeAdmin }

func (hotAdmin) Problems(context.Context) ([]kv.Problem, error) {
	return []kv.Problem{{Code: load.ProblemCode, Severity: kv.SeverityWarning, Shard: 2, Summary: "busy", Help: "spread"}}, nil
}

type hotCluster struct{ *fakeCluster }

func (hotCluster) Shards(context.Context) ([]kv.ShardInfo, error) {
	return []kv.ShardInfo{{Descriptor: &kvpb.ShardDescriptor{Shard: 2}}}, nil
}

// newLoad has read other/secret three times in the last second, app/k twice and a binary key once.
func newLoad() oneNodeLoad {
	var now time.Time
	meter := load.NewMeter(func() time.Time { return now })
	now = now.Add(time.Second)
	for _, key := range []string{"other/secret", "other/secret", "other/secret", "app/k", "app/k", "app/\xff"} {
		meter.Read(2, &kvpb.ReadRequest{Gets: [][]byte{[]byte(key)}}, &kvpb.ReadResponse{Status: kvpb.Status_STATUS_OK})
	}
	return oneNodeLoad{meter}
}

func TestHotKeysAndHistory(t *testing.T) {
	g := newGuardedRig(t, func(o *Options) {
		o.Admin, o.Cluster = hotAdmin{newFakeAdmin()}, hotCluster{&fakeCluster{}}
		o.Gateway = gateway.New(gateway.Options{Data: o.Data, Access: o.Access, Load: newLoad()})
	})
	for _, c := range []struct{ who, target, has, lacks string }{
		{"reader", "/v1/hot", `"keys":[{"key":"other/secret","share":0.5,"reads_per_second":3,`, "truncated"},
		{"reader", "/v1/hot?limit=1&prefix=app/", `"key":"app/k"`, "key_b64"},
		{"reader", "/v1/hot?by=writes", `"keys":[],"prefixes":[]`, "app/"},
		{"viewer", "/v1/hot", `{"key_b64":"YXBwL/8=","share":0.333,`, "other"},
		{"viewer", "/v1/hot?prefix=other/", `"total":{"reads_per_second":0,`, "other"},
		{"operator", "/v1/hot", `"missing":[{"node":"00000000000000a2","name":"two"`, "/"},
		{"reader", "/v1/problems", `"key":"other/secret"`, "app/"},
		{"operator", "/v1/problems", `"code":"hot-key"`, `"key"`},
		{"reader", "/v1/history?since=2026-01-02T03:04:05Z", `{"time":"2026-01-02T03:04:05.000Z","nodes":1,"reads_per_second":1.5,`, "app/"},
	} {
		if a := g.as(c.who, "GET", c.target, ""); a.status != 200 || !strings.Contains(a.body, c.has) || strings.Contains(a.body, c.lacks) {
			t.Errorf("%s as %s: %d %s", c.target, c.who, a.status, a.body)
		}
	}
	for _, target := range []string{"/v1/hot?by=size", "/v1/hot?limit=0", "/v1/hot?limit=101", "/v1/hot?shard=2", "/v1/history?since=1h"} {
		if a := g.as("reader", "GET", target, ""); a.status != 400 {
			t.Errorf("%s: %d %s", target, a.status, a.body)
		}
	}
}
