package browser

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/test/harness"
)

// generated is a cluster of 30 nodes and 10,000 shards, of which node 7 is dead. What the console
// does not ask for is not there.
type generated struct {
	httpd.Data
	httpd.Admin
	httpd.RuleKeeper
	address string
}

const (
	manyNodes  = 30
	manyShards = 10_000
)

func (g generated) Nodes(context.Context) ([]kv.NodeInfo, error) {
	now := time.Now().UnixMilli()
	nodes := make([]kv.NodeInfo, manyNodes)
	for i := range nodes {
		nodes[i] = kv.NodeInfo{ID: kv.NodeID(i + 1), Name: fmt.Sprintf("node%d", i+1), HTTPAddress: g.address, Alive: i != 6, LastSeenMs: now,
			Replicas: 3 * manyShards / manyNodes, Leaders: manyShards / manyNodes, Bytes: 1 << 30}
	}
	nodes[6].LastSeenMs, nodes[6].Leaders = now-10_000, 0
	return nodes, nil
}

func (g generated) Shards(context.Context) ([]kv.ShardInfo, error) {
	shards := make([]kv.ShardInfo, manyShards)
	for i := range shards {
		d := &kvpb.ShardDescriptor{Shard: uint64(i + 2), Generation: 1, Start: fmt.Appendf(nil, "user/%06d", i), End: fmt.Appendf(nil, "user/%06d", i+1)}
		shards[i] = kv.ShardInfo{Descriptor: d, Term: 1, Keys: 100, Bytes: 1 << 20, Reads: float64(i % 977)}
		for copy := range 3 {
			node := kv.NodeID((i+copy*7)%manyNodes + 1)
			d.Replicas = append(d.Replicas, &kvpb.ReplicaDescriptor{Node: uint64(node), Incarnation: 1, Role: kvpb.ReplicaRole_ROLE_VOTER})
			if shards[i].Leader == 0 && node != 7 {
				shards[i].Leader = node
			}
		}
	}
	return shards, nil
}

func (g generated) Cluster(context.Context) (kv.ClusterInfo, error) {
	return kv.ClusterInfo{Nodes: manyNodes, NodesAlive: manyNodes - 1, Shards: manyShards, ShardsWithLeader: manyShards, ReplicationFactor: 3}, nil
}

func (generated) Rules(context.Context) ([]kv.Rule, error)                { return nil, nil }
func (generated) Problems(context.Context) ([]kv.Problem, error)          { return nil, nil }
func (generated) Events(context.Context, uint64, int) ([]kv.Event, error) { return nil, nil }
func (generated) Config(context.Context) (kv.ClusterConfig, error) {
	return kv.DefaultClusterConfig(), nil
}
func (generated) Scan(context.Context, kv.ScanRequest) (kv.Page, error) { return kv.Page{}, nil }

// TestManyShards shows a cluster at the limit of what the console is made for.
func TestManyShards(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := generated{address: l.Addr().String()}
	s := httpd.New(httpd.Options{Data: g, Cluster: g, Admin: g, Self: 1, Release: "test"})
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.WaitMax)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		<-ended
	})
	p := open(t, []string{"http://" + g.address}, "/", chromedp.EmulateViewport(1280, 900))
	v := p.until("the cluster", func(v view) bool { return len(v.Machines) == manyNodes })
	if v.Title != "node7 stopped answering. Everything is still served." || !strings.HasPrefix(v.Sub, "1,000 of 10,000 shards lack a copy without node7. Each still has 2 of 3") {
		t.Errorf("%s %s", v.Title, v.Sub)
	}
	if len(v.Rows) > 30 || !strings.Contains(value[string](p, `document.querySelector('#racks').textContent`), "All 10,000 shards") {
		t.Errorf("%d rows", len(v.Rows))
	}
	if wide := value[int64](p, `document.documentElement.scrollWidth`); wide > 1280 {
		t.Errorf("the page is %d pixels wide", wide)
	}
	if size := value[int](p, `performance.getEntriesByType('resource').findLast(e => e.name.includes('/v1/shards')).decodedBodySize`); size == 0 || size > 50_000 {
		t.Errorf("the page reads %d bytes of shards a second", size)
	}
	p.do(chromedp.SendKeys("#find-shard", "user/004711/x"), chromedp.Click(`#shards [data-shard="4713"]`))
	p.until("the shard that was searched for", func(v view) bool {
		return strings.Contains(v.Shards, "1 shard") && strings.Contains(v.Board, "Shard 4713 holds")
	})
	t.Logf("an answer takes %.0f ms", value[float64](p, `performance.getEntriesByType('resource').findLast(e => e.name.includes('/v1/shards')).duration`))
}
