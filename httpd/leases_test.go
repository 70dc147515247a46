package httpd

import (
	"context"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// ReadKeyspace knows only the lease 7.
func (d *fakeData) ReadKeyspace(_ context.Context, _ []byte, req *kvpb.ReadRequest, _ kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	resp := &kvpb.ReadResponse{Keyspace: &kvpb.KeyspaceStatus{Stage: kvpb.KeyspaceStage_STAGE_OPEN, Revision: 1}}
	if q := req.Leases; q != nil && (q.Id == 0 || q.Id == 7) {
		resp.Leases = []*kvpb.Lease{{Id: 7, TtlMs: 30_000}}
	}
	return resp, kv.Served{Shard: testShard, Node: testNode}, nil
}

func TestBadRequestsAboutLeases(t *testing.T) {
	g := newGuardedRig(t)
	for _, request := range []string{
		"POST /v1/keyspaces/k8s/leases", "POST /v1/keyspaces/k8s/leases?ttl=1s", "POST /v1/keyspaces/k8s/leases?ttl=5s&lease=0",
		"POST /v1/keyspaces/k8s/leases/x/renew", "GET /v1/keyspaces/k8s/leases?other=1", "PUT /v1/kv/app/k?lease=0", "PUT /v1/kv/app/k?lease=",
	} {
		method, target, _ := strings.Cut(request, " ")
		if a := g.as("admin", method, target, ""); a.status != 400 {
			t.Errorf("%s: %d %s", request, a.status, a.body)
		}
	}
	for _, body := range []string{`{"keys":[]}`, `{"keys":[{"key_b64":"eA==","revision":1,"create_revision":1,"writes":1}]}`, `{"other":1}`} {
		g.want(g.as("admin", "POST", "/v1/keyspaces/k8s/load", body), 400)
	}
	g.want(g.as("admin", "GET", "/v1/keyspaces/k8s/leases/8", ""), 404)
	g.want(g.as("admin", "GET", "/v1/keyspaces/other/leases", ""), 404)
}
