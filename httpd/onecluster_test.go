package httpd

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestARequestForAnotherClusterIsRefused(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Origin = func() (string, int64) { return "one", 0 } })
	for _, a := range []answer{
		r.want(r.do("PUT", "/v1/kv/k", "v", headerExpectCluster, "two"), 421, "wrong_cluster", "not-applied"),
		r.want(r.do("GET", "/v1/kv/k", "", headerExpectCluster, "one"), 404),
		r.want(r.do("PUT", "/v1/kv/k", "v", headerExpectCluster, "one"), 201),
		r.want(r.do("GET", "/v1/nodes", "", headerExpectCluster, "two"), 421, "wrong_cluster"),
		r.want(r.do("GET", "/v1/kv/k", "", headerExpectCluster, ""), 400),
		r.want(r.do("GET", "/livez", ""), 200),
	} {
		if got := a.header.Get(headerCluster); got != "one" {
			t.Errorf("the response %d names the cluster %q", a.status, got)
		}
	}
	r = newRig(t, func(o *Options) { o.Origin = func() (string, int64) { return "", 0 } })
	r.want(r.do("PUT", "/v1/kv/k", "v", headerExpectCluster, "one"), 503, "unavailable")
}

func onlySelfIsNeeded(_ context.Context, node kv.NodeID) error {
	if node == testNode {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "no majority")
	}
	return nil
}

func TestOKToStop(t *testing.T) {
	r := newRig(t)
	if a := r.want(r.do("GET", "/v1/nodes/two/ok-to-stop", ""), 200); !strings.Contains(a.body, `"name":"two","safe":true`) {
		t.Error(a.body)
	}
	r.want(r.do("GET", "/v1/nodes/"+testNode.String()+"/ok-to-stop", ""), 409, "conflict")
	r.want(r.do("GET", "/v1/nodes/other/ok-to-stop", ""), 404, "not_found")
}

// restarted is what a node knows after a start without a majority.
type restarted struct{}

func (restarted) Nodes(context.Context) ([]kv.NodeInfo, error) { return nil, nil }

func (restarted) Cluster(context.Context) (kv.ClusterInfo, error) {
	return kv.ClusterInfo{ID: "one"}, nil
}

func (restarted) Shards(context.Context) ([]kv.ShardInfo, error) { return nil, nil }

// Such a node must not give a final answer about names, nodes or keys that it will know in a moment.
func TestARestartedNodeDeniesNothing(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Cluster = restarted{} })
	req, err := http.NewRequest("GET", "http://"+r.addr+"/v1/kv/k", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "fellow.test"
	r.want(r.send(req, ""), 503, "unavailable")
	r.want(r.do("GET", "/v1/nodes/two", ""), 503, "unavailable")
	r.want(r.do("GET", "/v1/shards?key=k", ""), 503, "unavailable")
}

func TestRefusedConnectionNamesTheCluster(t *testing.T) {
	r := newRig(t, func(o *Options) {
		o.Origin = func() (string, int64) { return "one", 0 }
		o.Limits.Connections, o.Limits.ConnectionsReserve = 1, 1
	})
	r.dial()
	r.dial()
	waitFor(t, func() bool { inside, reserved, _ := r.server.Connections(); return inside+reserved == 2 })
	if a := r.dial().answer("GET"); a.status != 429 || a.header.Get(headerCluster) != "one" {
		t.Errorf("%d %v", a.status, a.header)
	}
}
