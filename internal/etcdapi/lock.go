package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/internal/etcdapi/lockpb"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// The services Lock and Election are clients of the others. They use the keys of etcd's package concurrency,
// so both exclude each other: a candidate puts NAME/LEASE, and the key that was created first has won.

// ownLeaseSeconds is the TTL of the lease that a candidate gets if it brings none.
const ownLeaseSeconds = 60

// Clients know these by their texts.
var (
	errSessionExpired = status.Error(codes.Unknown, "mutex: session is expired")
	errNotElected     = status.Error(codes.Unknown, "election: not leader")
	errNoneElected    = status.Error(codes.Unknown, "election: no leader")
	errNoOffice       = status.Error(codes.Unknown, `"leader" field must be provided`)
)

func (s *Server) lockService() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{ServiceName: "v3lockpb.Lock", Methods: []grpc.MethodDesc{unary("Lock", s.lock), unary("Unlock", s.unlock)}}
}

func (s *Server) electionService() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: "v3electionpb.Election",
		Methods:     []grpc.MethodDesc{unary("Campaign", s.campaign), unary("Proclaim", s.proclaim), unary("Leader", s.elected), unary("Resign", s.resign)},
		Streams:     []grpc.StreamDesc{{StreamName: "Observe", Handler: s.observe, ServerStreams: true}},
	}
}

func (s *Server) lock(ctx context.Context, r *lockpb.Candidate) (*lockpb.Locked, error) {
	won, err := s.campaign(ctx, &lockpb.Candidate{Name: r.Name, Lease: r.Lease})
	return &lockpb.Locked{Header: won.GetHeader(), Key: won.GetLeader().GetKey()}, err
}

func (s *Server) unlock(ctx context.Context, r *lockpb.Unlock) (*lockpb.Done, error) {
	resp, err := s.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: r.Key})
	return &lockpb.Done{Header: lockHeader(resp.GetHeader())}, err
}

// campaign waits until a candidate has won. One that comes again with the same lease keeps its place.
func (s *Server) campaign(ctx context.Context, r *lockpb.Candidate) (*lockpb.Elected, error) {
	if r.Lease == 0 {
		granted, err := s.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ownLeaseSeconds})
		if err != nil {
			return nil, err
		}
		r.Lease = granted.ID
	}
	office := &lockpb.Office{Name: r.Name, Key: fmt.Appendf(nil, "%s/%x", r.Name, r.Lease), Lease: r.Lease}
	// Whether the client has left must not keep this node from learning that the key exists.
	lasting := context.WithoutCancel(ctx)
	put := putOf(office, r.Value)
	entered, err := s.Txn(lasting, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: office.Key, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: r.Value}}},
		Success: []*pb.RequestOp{rangeOf(office.Key)},
		Failure: []*pb.RequestOp{put, rangeOf(office.Key)},
	})
	if err != nil {
		return nil, err
	}
	office.Rev = entered.Responses[len(entered.Responses)-1].GetResponseRange().Kvs[0].CreateRevision
	header, err := s.awaitLeadership(ctx, office)
	if err == nil && ctx.Err() == nil {
		return &lockpb.Elected{Header: lockHeader(header), Leader: office}, nil
	}
	if !s.opts.Gateway.Draining() { // otherwise the client comes again at another node
		_, _ = s.resign(lasting, &lockpb.Act{Leader: office}) // if that fails, the key goes with its lease
	}
	if err == nil {
		err = rpctypes.ErrGRPCCanceled
	}
	return nil, err
}

// awaitLeadership waits until no candidate is left that came before one.
func (s *Server) awaitLeadership(ctx context.Context, office *lockpb.Office) (*pb.ResponseHeader, error) {
	last := candidates(office.Name)
	last.KeysOnly, last.MaxCreateRevision, last.Limit = true, office.Rev, 2
	last.SortTarget, last.SortOrder = pb.RangeRequest_CREATE, pb.RangeRequest_DESCEND
	for {
		line, err := s.Range(ctx, last)
		if err == nil {
			own := slices.IndexFunc(line.Kvs, func(p *mvccpb.KeyValue) bool { return bytes.Equal(p.Key, office.Key) })
			if own < 0 {
				return nil, errSessionExpired
			} else if len(line.Kvs) == 1 {
				return line.Header, nil
			}
			deletionOf := func(p *mvccpb.KeyValue) *pb.WatchCreateRequest {
				return &pb.WatchCreateRequest{Key: p.Key, StartRevision: line.Header.Revision + 1, Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}}
			}
			err = s.watchUntil(ctx, func([]*mvccpb.Event) error { return errEnough }, deletionOf(line.Kvs[0]), deletionOf(line.Kvs[1]))
		}
		if err != nil && !s.worthWaiting(ctx, err) {
			return nil, err
		}
	}
}

// worthWaiting reports, after a pause, whether a request that waits should go on after an error.
func (s *Server) worthWaiting(ctx context.Context, err error) bool {
	return status.Code(err) == codes.Unavailable && !s.opts.Gateway.Draining() &&
		(err != rpctypes.ErrGRPCNoLeader || !requiresLeader(ctx)) && task.Pause(ctx, retryPause)
}

var errEnough = errors.New("no more events are needed")

// watchUntil passes events to use until it fails. It returns nil after errEnough, and if a watch was compacted.
func (s *Server) watchUntil(ctx context.Context, use func([]*mvccpb.Event) error, watches ...*pb.WatchCreateRequest) error {
	err := s.watch(ctx, func() (*pb.WatchRequest, error) {
		if len(watches) == 0 {
			return nil, io.EOF
		}
		next := watches[0]
		watches = watches[1:]
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: next}}, nil
	}, func(r *pb.WatchResponse) error {
		switch {
		case r.CancelReason != "":
			return status.Error(codes.Unknown, r.CancelReason)
		case r.Canceled:
			return errEnough
		case len(r.Events) > 0:
			return use(r.Events)
		}
		return nil
	}, false)
	if err == errEnough {
		return nil
	}
	return err
}

func (s *Server) proclaim(ctx context.Context, r *lockpb.Act) (*lockpb.Done, error) {
	resp, err := s.asLeader(ctx, r.Leader, putOf(r.Leader, r.Value))
	if err == nil && !resp.Succeeded {
		err = errNotElected
	}
	return &lockpb.Done{Header: lockHeader(resp.GetHeader())}, err
}

func (s *Server) resign(ctx context.Context, r *lockpb.Act) (*lockpb.Done, error) {
	resp, err := s.asLeader(ctx, r.Leader, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: r.Leader.GetKey()}}})
	return &lockpb.Done{Header: lockHeader(resp.GetHeader())}, err
}

// asLeader applies an operation if a candidate's key is still the one that it has created.
func (s *Server) asLeader(ctx context.Context, office *lockpb.Office, op *pb.RequestOp) (*pb.TxnResponse, error) {
	if office == nil {
		return nil, errNoOffice
	}
	same := &pb.Compare{Key: office.Key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: office.Rev}}
	return s.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{same}, Success: []*pb.RequestOp{op}})
}

// elected returns the winner of an election.
func (s *Server) elected(ctx context.Context, r *lockpb.Election) (*lockpb.Leader, error) {
	all, err := s.Range(ctx, candidates(r.Name))
	if err != nil {
		return nil, err
	} else if len(all.Kvs) == 0 {
		return nil, errNoneElected
	}
	return s.leaderOf(all.Kvs, all.Header.Revision), nil
}

// observe sends each winner of an election, and each value that it proclaims.
func (s *Server) observe(_ any, stream grpc.ServerStream) error {
	ctx, r := stream.Context(), &lockpb.Election{}
	if err := stream.RecvMsg(r); err != nil {
		return err
	}
	var line map[string]*mvccpb.KeyValue
	var sent *lockpb.KeyValue
	send := func(revision int64) error {
		if len(line) == 0 {
			return nil
		}
		leader := s.leaderOf(slices.Collect(maps.Values(line)), revision)
		if leader.Kv.ModRevision == sent.GetModRevision() && bytes.Equal(leader.Kv.Key, sent.GetKey()) {
			return nil
		}
		sent = leader.Kv
		return stream.SendMsg(leader)
	}
	follow := func(events []*mvccpb.Event) (err error) {
		for i := 0; i < len(events) && err == nil; i++ {
			p := events[i].Kv
			if line[string(p.Key)] = p; events[i].Type == mvccpb.Event_DELETE {
				delete(line, string(p.Key))
			}
			if i+1 == len(events) || events[i+1].Kv.ModRevision != p.ModRevision {
				err = send(p.ModRevision)
			}
		}
		return err
	}
	for keys := candidates(r.Name); ; {
		all, err := s.Range(ctx, keys)
		if err == nil {
			line = map[string]*mvccpb.KeyValue{}
			for _, p := range all.Kvs {
				line[string(p.Key)] = p
			}
			err = send(all.Header.Revision)
		}
		if err == nil {
			err = s.watchUntil(ctx, follow, &pb.WatchCreateRequest{Key: keys.Key, RangeEnd: keys.RangeEnd, StartRevision: all.Header.Revision + 1})
		}
		if err != nil && !s.worthWaiting(ctx, err) {
			return err
		}
	}
}

// leaderOf returns the winner among candidates, of which there is at least one.
func (s *Server) leaderOf(line []*mvccpb.KeyValue, revision int64) *lockpb.Leader {
	p := slices.MinFunc(line, func(a, b *mvccpb.KeyValue) int {
		return cmp.Or(cmp.Compare(a.CreateRevision, b.CreateRevision), bytes.Compare(a.Key, b.Key))
	})
	return &lockpb.Leader{Header: lockHeader(s.header(revision)), Kv: &lockpb.KeyValue{
		Key: p.Key, CreateRevision: p.CreateRevision, ModRevision: p.ModRevision, Version: p.Version, Value: p.Value, Lease: p.Lease,
	}}
}

// candidates returns the request for all keys of a lock or an election.
func candidates(name []byte) *pb.RangeRequest {
	prefix := slices.Concat(name, []byte("/"))
	return &pb.RangeRequest{Key: prefix, RangeEnd: kv.PrefixEnd(prefix)}
}

func putOf(office *lockpb.Office, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: office.GetKey(), Value: value, Lease: office.GetLease()}}}
}

func rangeOf(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
}

func lockHeader(h *pb.ResponseHeader) *lockpb.Header {
	return &lockpb.Header{ClusterId: h.GetClusterId(), MemberId: h.GetMemberId(), Revision: h.GetRevision(), RaftTerm: h.GetRaftTerm()}
}
