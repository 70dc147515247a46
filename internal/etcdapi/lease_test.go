package etcdapi

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/etcdapi/lockpb"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// keepAlives is a stream whose requests have all arrived.
type keepAlives struct {
	grpc.ServerStream
	ctx       context.Context
	ids       []int64
	read      int
	ended     func()
	responses []*pb.LeaseKeepAliveResponse
}

func (k *keepAlives) Context() context.Context { return k.ctx }

func (k *keepAlives) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if k.read++; k.read > len(k.ids) {
		k.ended()
		return nil, io.EOF
	}
	return &pb.LeaseKeepAliveRequest{ID: k.ids[k.read-1]}, nil
}

func (k *keepAlives) Send(r *pb.LeaseKeepAliveResponse) error {
	k.responses = append(k.responses, r)
	return nil
}

func TestRenewalsShareCommands(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.grant(1)
	r.grant(1400)
	stream := &keepAlives{ctx: r.ctx, ended: r.hold.Unlock}
	for i := range int64(15_000) {
		stream.ids = append(stream.ids, i%1500)
	}
	before := r.commands.Load()
	r.hold.Lock()
	must(t, r.server.LeaseKeepAlive(stream))
	if n := r.commands.Load() - before; n > 6 || len(stream.responses) != len(stream.ids) {
		t.Fatalf("%d commands and %d responses for %d requests", n, len(stream.responses), len(stream.ids))
	}
	for i, resp := range stream.responses {
		if exists := resp.ID == 1 || resp.ID == 1400; resp.ID != stream.ids[i] || exists != (resp.TTL > 0) || resp.Header.Revision != 1 {
			t.Fatalf("response %d: %v", i, resp)
		}
	}
}

func TestRepeatsOfALargeRoundGetTheTimeThatIsLeft(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.grant(1)
	r.grant(2)
	must(t, serveStream(r.ctx, r.server, func(c *call) error {
		var ttl int64
		k := leaseRenewer{call: c, send: func(resp *pb.LeaseKeepAliveResponse) error {
			ttl = resp.TTL
			return nil
		}}
		many := []int64{1}
		for id := range int64(kv.OpsMax) {
			many = append(many, 10+id)
		}
		for _, c := range []struct {
			id       int64
			took     time.Duration // the large round
			repeated bool
		}{{1, 10 * time.Second, true}, {1, 40 * time.Second, false}, {2, 0, false}} {
			k.last = round{}
			must(t, k.renew(many))
			before := r.commands.Load()
			first := k.last.renewed[1]
			first.sent = time.Now().Add(-c.took)
			k.last.renewed[1], k.last.ended = first, time.Now().Add(time.Hour)
			must(t, k.renew(slices.Repeat([]int64{c.id}, kv.OpsMax)))
			if logged := r.commands.Load() > before; logged == c.repeated || c.repeated != (ttl <= 50) || ttl == 0 {
				t.Errorf("%+v: TTL %d, logged: %t", c, ttl, logged)
			}
		}
		for _, requests := range []int{1, kv.OpsMax} {
			must(t, k.renew(many))
			k.last.ended = time.Now().Add(time.Hour)
			must(t, second(r.leases.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 1})))
			must(t, k.renew(slices.Repeat([]int64{1}, requests)))
			if ttl != 0 {
				t.Errorf("%d requests for a revoked lease: TTL %d", requests, ttl)
			}
			r.grant(1)
		}
		return nil
	}))
}

func (r *rig) renew(ctx context.Context, id int64) error {
	stream, err := r.leases.LeaseKeepAlive(ctx)
	must(r.t, err)
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv has the error
	return second(stream.Recv())
}

func TestLimitedTokensUseOnlyTheirOwnLeases(t *testing.T) {
	t.Parallel()
	access, texts := newTokens("k/", "k/a/", "k/b/", "elsewhere/")
	r := newRig(t, gateway.Options{Access: access})
	as := func(i int) context.Context {
		return metadata.AppendToOutgoingContext(r.ctx, rpctypes.TokenFieldNameGRPC, texts[i])
	}
	root, a, b, outsider := as(0), as(1), as(2), as(3)
	must(t, second(r.leases.LeaseGrant(a, &pb.LeaseGrantRequest{ID: 1, TTL: 60})))
	must(t, r.conn.Invoke(a, "/v3lockpb.Lock/Lock", &lockpb.Candidate{Name: []byte("a/lock"), Lease: 1}, &lockpb.Locked{}))
	must(t, r.renew(a, 1))
	must(t, second(r.leases.LeaseTimeToLive(a, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})))
	for what, err := range map[string]error{
		"grant":  second(r.leases.LeaseGrant(outsider, &pb.LeaseGrantRequest{TTL: 60})),
		"attach": second(r.kv.Put(b, &pb.PutRequest{Key: []byte("b/k"), Lease: 1})),
		"renew":  r.renew(b, 1),
		"revoke": second(r.leases.LeaseRevoke(b, &pb.LeaseRevokeRequest{ID: 1})),
		"show":   second(r.leases.LeaseTimeToLive(b, &pb.LeaseTimeToLiveRequest{ID: 1})),
		"list":   second(r.leases.LeaseLeases(b, &pb.LeaseLeasesRequest{})),
		"lock":   r.conn.Invoke(b, "/v3lockpb.Lock/Lock", &lockpb.Candidate{Name: []byte("a/lock")}, &lockpb.Locked{}),
	} {
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	must(t, second(r.kv.Put(root, &pb.PutRequest{Key: []byte("secret"), Lease: 1})))
	if _, err := r.leases.LeaseRevoke(a, &pb.LeaseRevokeRequest{ID: 1}); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("revoke a lease that has another key too: %v", err)
	}
	must(t, second(r.kv.Put(root, &pb.PutRequest{Key: []byte("secret")})))
	must(t, second(r.leases.LeaseRevoke(a, &pb.LeaseRevokeRequest{ID: 1})))
}
