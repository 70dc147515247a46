package etcdapi

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// LeaseGrant creates a lease. An id that it draws is below 2^53, so that Lua and JavaScript keep it exact.
func (s *Server) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return serve(ctx, s, kv.ClientChange, func(c *call) (*pb.LeaseGrantResponse, error) {
		if r.TTL > int64(kv.LeaseTTLMax/time.Second) {
			return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
		}
		resp := &pb.LeaseGrantResponse{ID: r.ID, TTL: max(r.TTL, int64(kv.LeaseTTLMin/time.Second))}
		if resp.ID == 0 {
			resp.ID = 1 + rand.Int64N(1<<53-1)
		}
		res, err := c.applyOne(&kvpb.Op{Kind: kvpb.OpKind_OP_GRANT, Lease: resp.ID, TtlMs: resp.TTL * 1000})
		resp.Header = s.header(res.GetRevision())
		return resp, err
	})
}

// LeaseRevoke removes a lease and its keys.
func (s *Server) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return serve(ctx, s, kv.ClientChange, func(c *call) (*pb.LeaseRevokeResponse, error) {
		if r.ID == 0 {
			return nil, rpctypes.ErrGRPCLeaseNotFound
		}
		res, err := c.applyOne(&kvpb.Op{Kind: kvpb.OpKind_OP_REVOKE, Lease: r.ID})
		return &pb.LeaseRevokeResponse{Header: s.header(res.GetRevision())}, err
	})
}

// LeaseKeepAlive renews a lease for each message.
func (s *Server) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	return s.keepAlive(stream.Context(), stream.Recv, stream.Send)
}

func (s *Server) keepAlive(ctx context.Context, recv func() (*pb.LeaseKeepAliveRequest, error), send func(*pb.LeaseKeepAliveResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for requests := receive(ctx, recv); ; {
		select {
		case r := <-requests:
			if errors.Is(r.err, io.EOF) {
				return nil
			} else if r.err != nil {
				return r.err
			}
			resp, err := serve(ctx, s, kv.ClientChange, func(c *call) (*pb.LeaseKeepAliveResponse, error) { return c.renew(r.message.ID) })
			if err == nil {
				err = send(resp)
			}
			if err != nil {
				return err
			}
		case <-s.opts.Gateway.Drained():
			return rpctypes.ErrGRPCStopped
		case <-ctx.Done():
			return rpctypes.ErrGRPCCanceled
		}
	}
}

// renew answers with a TTL of 0 if there is no such lease.
func (c *call) renew(id int64) (*pb.LeaseKeepAliveResponse, error) {
	if id != 0 {
		res, err := c.applyOne(&kvpb.Op{Kind: kvpb.OpKind_OP_RENEW, Lease: id})
		if err == nil {
			return &pb.LeaseKeepAliveResponse{Header: c.s.header(res.Revision), ID: id, TTL: res.Ops[0].Lease.GetTtlMs() / 1000}, nil
		} else if kv.ReasonOf(err) != kvpb.Reason_REASON_LEASE_NOT_FOUND {
			return nil, err
		}
	}
	now, err := c.state()
	return &pb.LeaseKeepAliveResponse{Header: c.s.header(now.revision), ID: id}, err
}

// LeaseTimeToLive describes a lease. Its TTL is -1 if there is none.
func (s *Server) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return serve(ctx, s, kv.ClientGet, func(c *call) (*pb.LeaseTimeToLiveResponse, error) {
		leases, served, err := c.leases(&kvpb.LeaseQuery{Id: r.ID, Keys: r.Keys, Limit: 1})
		resp := &pb.LeaseTimeToLiveResponse{Header: s.header(served.Keyspace.GetRevision()), ID: r.ID, TTL: -1}
		if len(leases) > 0 && r.ID != 0 {
			resp.GrantedTTL = leases[0].TtlMs / 1000
			resp.TTL = min(resp.GrantedTTL, max(0, leases[0].DeadlineMs-served.NowMs)/1000)
			for _, key := range leases[0].Keys {
				resp.Keys = append(resp.Keys, key[len(c.prefix):])
			}
		}
		return resp, err
	})
}

// LeaseLeases lists the leases.
func (s *Server) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return serve(ctx, s, kv.ClientScan, func(c *call) (*pb.LeaseLeasesResponse, error) {
		leases, served, err := c.leases(&kvpb.LeaseQuery{})
		resp := &pb.LeaseLeasesResponse{Header: s.header(served.Keyspace.GetRevision())}
		for _, l := range leases {
			resp.Leases = append(resp.Leases, &pb.LeaseStatus{ID: l.Id})
		}
		return resp, err
	})
}
