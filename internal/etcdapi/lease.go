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
		k := leaseRenewer{call: c, send: stream.Send}
		for err == nil {
			select {
			case ids := <-some:
				err = k.renew(ids)
			case r := <-last:
				err = cmp.Or(k.renew(r.message), r.err)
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

// leaseRenewer renews the leases of a stream, in rounds.
type leaseRenewer struct {
	*call
	send func(*pb.LeaseKeepAliveResponse) error
	last round // zero unless it was large
}

// round is the renewals for the requests that had arrived when it began.
type round struct {
	renewed map[int64]renewal
	ended   time.Time
}

// renewal is the outcome for one lease.
type renewal struct {
	sent          time.Time // to the shard
	revision, ttl int64     // ttl is 0 if there is no such lease
	err           error
}

// repeated returns the answer to a repeated request: the seconds that the lease is sure to last. It reports
// whether that is at least half its TTL. The answer has no time, so it is not repeated in turn.
func (r renewal) repeated() (renewal, bool) {
	left := r.ttl - int64(time.Since(r.sent)/time.Second) - 1
	return renewal{revision: r.revision, ttl: left}, r.ttl > 0 && 2*left >= r.ttl
}

const (
	// stepLeases is after how many renewals their requests are answered. So a long round does not keep all
	// of its leases waiting, until their client gives them up.
	stepLeases = 4 * kv.OpsMax
	// repeatsWithin is how soon after a round the next one has to begin for its requests to count as repeats.
	repeatsWithin = 50 * time.Millisecond
	// listedPerRequest bounds the leases that are read to save one renewal.
	listedPerRequest = 4
)

// renew renews leases, and sends a response for each id. One that fails does not keep the others from being
// answered.
func (k *leaseRenewer) renew(ids []int64) (failure error) {
	repeatable, renewed := k.repeatable(len(ids)), map[int64]renewal{}
	k.last = round{}
	for len(ids) > 0 {
		var step []int64
		n := 0
		for ; n < len(ids) && len(step) < stepLeases; n++ {
			if _, known := renewed[ids[n]]; !known {
				r, ok := repeatable[ids[n]].repeated()
				if renewed[ids[n]] = r; !ok {
					step = append(step, ids[n])
				}
			}
		}
		if err := k.step(step, renewed); err != nil {
			return err
		}
		for _, id := range ids[:n] {
			if r := renewed[id]; r.err != nil {
				failure = cmp.Or(failure, r.err)
			} else if err := k.send(&pb.LeaseKeepAliveResponse{Header: k.s.header(r.revision), ID: id, TTL: r.ttl}); err != nil {
				return err
			}
		}
		if ids = ids[n:]; isFailure(failure) { // the next steps would wait as long
			return failure
		}
	}
	if len(renewed) > kv.OpsMax {
		k.last = round{renewed, time.Now()}
	}
	return failure
}

// repeatable returns the renewals of the last round that may answer a number of new requests.
//
// Clients repeat all requests of a round that takes long. Renewing those again would double the work just
// when the node is busy, so they are answered with the time that is left. A lease may have been revoked
// meanwhile, so a linearizable read has to show that it still exists.
func (k *leaseRenewer) repeatable(requests int) map[int64]renewal {
	if time.Since(k.last.ended) > repeatsWithin || requests*listedPerRequest < len(k.last.renewed) {
		return nil
	}
	k.Renew()
	defer k.DropRange()
	leases, served, err := k.leases(&kvpb.LeaseQuery{Limit: uint32(requests * listedPerRequest)})
	if err != nil { // a token that is limited to a prefix may not list them
		return nil
	}
	alive := map[int64]renewal{}
	for _, l := range leases {
		if r := k.last.renewed[l.Id]; r.ttl == l.TtlMs/1000 { // otherwise the id is that of a new lease
			r.revision = served.Keyspace.GetRevision()
			alive[l.Id] = r
		}
	}
	return alive
}

// step renews some leases, and notes the outcomes.
func (k *leaseRenewer) step(ids []int64, renewed map[int64]renewal) error {
	if err := k.StillAllowed(); err != nil {
		return err
	}
	k.Renew()
	missing := sync.OnceValue(func() renewal {
		now, err := k.knownState()
		return renewal{revision: now.GetRevision(), err: err}
	})
	if i := slices.Index(ids, 0); i >= 0 {
		renewed[0], ids = missing(), slices.Delete(ids, i, i+1)
	}
	sent := time.Now()
	results, err := k.RenewLeases(k.s.opts.Keyspace, k.prefix, ids)
	for i, r := range results {
		switch res := r.Written.Result; {
		case r.Err == nil:
			renewed[ids[i]] = renewal{sent: sent, revision: res.Revision, ttl: res.Ops[0].Lease.GetTtlMs() / 1000}
		case kv.ReasonOf(r.Err) == kvpb.Reason_REASON_LEASE_NOT_FOUND:
			renewed[ids[i]] = missing()
		default:
			renewed[ids[i]] = renewal{err: r.Err}
		}
	}
	return err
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
