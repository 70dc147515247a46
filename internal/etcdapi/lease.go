package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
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

// renewalsMax bounds the requests of a stream that are read while earlier ones are served.
const renewalsMax = 1 << 16

// LeaseKeepAlive answers each request, in their order. It renews the leases of all that have arrived
// together, and each of them once: clientv3 repeats a request until it is answered.
func (s *Server) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	return serveStream(stream.Context(), s, func(c *call) (err error) {
		some, last := make(chan []int64, 1), make(chan received[[]int64])
		go gatherRenewals(c.life, stream, some, last)
		for err == nil {
			select {
			case ids := <-some:
				err = c.renew(ids, stream.Send)
			case r := <-last:
				err = cmp.Or(c.renew(r.message, stream.Send), r.err)
			case <-s.opts.Gateway.Drained():
				return rpctypes.ErrGRPCStopped
			case <-c.life.Done():
				return rpctypes.ErrGRPCCanceled
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
}

// gatherRenewals reads a stream, and adds to the ids in some until they are taken. When it cannot read on,
// because they are too many or the stream has ended, it waits to hand them over by last.
func gatherRenewals(ctx context.Context, stream pb.Lease_LeaseKeepAliveServer, some chan []int64, last chan<- received[[]int64]) {
	for err := error(nil); err == nil; {
		var r *pb.LeaseKeepAliveRequest
		var ids []int64
		r, err = stream.Recv()
		select {
		case ids = <-some:
		default:
		}
		if err == nil {
			ids = append(ids, r.ID)
		}
		if err == nil && len(ids) < renewalsMax {
			some <- ids
			continue
		}
		select {
		case last <- received[[]int64]{ids, err}:
		case <-ctx.Done():
			return
		}
	}
}

// renew renews leases, and sends a response for each id. Its TTL is 0 if there is no such lease. One that
// fails does not keep the others from being answered.
func (c *call) renew(ids []int64, send func(*pb.LeaseKeepAliveResponse) error) (failure error) {
	if err := c.StillAllowed(); err != nil || len(ids) == 0 {
		return err
	}
	c.Renew()
	distinct := slices.Compact(slices.Sorted(slices.Values(ids)))
	distinct = slices.DeleteFunc(distinct, func(id int64) bool { return id == 0 })
	results, err := c.RenewLeases(c.s.opts.Keyspace, c.prefix, distinct)
	if err != nil {
		return err
	}
	revision := sync.OnceValues(func() (int64, error) {
		now, err := c.knownState()
		return now.GetRevision(), err
	})
	for _, id := range ids {
		var at, ttl int64
		if i, ok := slices.BinarySearch(distinct, id); !ok || kv.ReasonOf(results[i].Err) == kvpb.Reason_REASON_LEASE_NOT_FOUND {
			at, err = revision()
		} else if err = results[i].Err; err == nil {
			res := results[i].Written.Result
			at, ttl = res.Revision, res.Ops[0].Lease.GetTtlMs()/1000
		}
		if err != nil {
			failure = cmp.Or(failure, err)
		} else if err := send(&pb.LeaseKeepAliveResponse{Header: c.s.header(at), ID: id, TTL: ttl}); err != nil {
			return err
		}
	}
	return failure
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
