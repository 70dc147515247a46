package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/internal/gateway"
)

// etcdVersion is the release whose API is served. Clients choose features by it.
const etcdVersion = "3.7.0"

// MemberList lists the nodes that serve the keyspace.
func (s *Server) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return serveAs(ctx, s, gateway.Info{Class: gateway.ClassControl, Need: gateway.NeedNothing, Patient: true}, tokenOf(ctx), func(*call) (*pb.MemberListResponse, error) {
		resp := &pb.MemberListResponse{Header: s.header(0)}
		for _, m := range s.opts.Members(ctx) {
			resp.Members = append(resp.Members, &pb.Member{ID: uint64(m.ID), Name: m.Name, PeerURLs: []string{m.PeerURL}, ClientURLs: []string{m.URL}})
		}
		return resp, nil
	})
}

// Status describes the keyspace and its shard, also without a leader.
func (s *Server) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	info := gateway.Info{Class: gateway.ClassControl, Need: gateway.NeedLastToken, Patient: true}
	return serveAs(ctx, s, info, tokenOf(ctx), func(c *call) (*pb.StatusResponse, error) {
		now, leader, err := c.latestState()
		if err != nil {
			return nil, err
		}
		resp := &pb.StatusResponse{
			Header: s.header(now.Revision), Version: etcdVersion, StorageVersion: etcdVersion, Leader: uint64(leader),
			DbSize: now.RetainedBytes, DbSizeInUse: now.RetainedBytes, DbSizeQuota: c.quota,
			RaftTerm: 1, RaftIndex: uint64(now.Revision), RaftAppliedIndex: uint64(now.Revision),
		}
		if leader == 0 {
			resp.Errors = []string{rpctypes.ErrNoLeader.Error()}
		}
		return resp, nil
	})
}

// Snapshot returns an error that names the alternative.
func (s *Server) Snapshot(*pb.SnapshotRequest, pb.Maintenance_SnapshotServer) error {
	return status.Error(codes.Unimplemented, "quorate: there are no snapshots in etcd's format: use 'quorate backup', which includes keyspaces")
}

// Alarm reports that there is none: a keyspace at its quota accepts writes again once it has room.
func (s *Server) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return serve(ctx, s, "", func(*call) (*pb.AlarmResponse, error) {
		if r.Action == pb.AlarmRequest_ACTIVATE {
			return nil, status.Error(codes.Unimplemented, "quorate: there are no alarms")
		}
		return &pb.AlarmResponse{Header: s.header(0)}, nil
	})
}

// Defragment has nothing to do: the store reclaims space by itself.
func (s *Server) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	return serve(ctx, s, "", func(*call) (*pb.DefragmentResponse, error) { return &pb.DefragmentResponse{Header: s.header(0)}, nil })
}

// Authenticate takes a token as the password of any user, and returns it.
func (s *Server) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if s.opts.Gateway.Open() {
		return nil, rpctypes.ErrGRPCAuthNotEnabled
	}
	if r.Password == "" { // a certificate does not count here
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	resp, err := serveAs(ctx, s, gateway.Info{Class: gateway.ClassControl, Need: gateway.NeedLastToken, Patient: true}, r.Password, func(*call) (*pb.AuthenticateResponse, error) {
		return &pb.AuthenticateResponse{Header: s.header(0), Token: r.Password}, nil
	})
	if err == rpctypes.ErrGRPCInvalidAuthToken {
		err = rpctypes.ErrGRPCAuthFailed
	}
	return resp, err
}

// AuthStatus reports whether clients need tokens.
func (s *Server) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Header: s.header(0), Enabled: !s.opts.Gateway.Open()}, nil
}
