package etcdapi

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // for clients that compress
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Options configures a Server.
type Options struct {
	Gateway  *gateway.Gateway
	Keyspace string // its name; it need not exist yet
	Find     func(name string) (kv.KeyspaceInfo, bool)
	// Leader returns the leader of a shard according to this node's replica, 0 if there is none. It is cheap.
	Leader  func(kv.ShardID) kv.NodeID
	Members func(context.Context) []Member
	Self    kv.NodeID
	Cluster func() string // the cluster's id
	TLS     *tls.Config   // nil: no encryption
	// Hosts are the names, beside addresses and localhost, that JSON requests may use on a node without tokens.
	Hosts       []string
	NodeMetrics *NodeMetrics // may be nil
	Logger      *slog.Logger
}

// Member is a node that serves the keyspace.
type Member struct {
	ID                 kv.NodeID
	Name, URL, PeerURL string
}

// Server serves one keyspace on one port.
type Server struct {
	// What is not implemented says so.
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer

	opts    Options
	member  uint64
	leader  leadership
	shown   newestServed
	feeds   feeds
	metrics *metrics

	grpc    *grpc.Server
	http    *http.Server
	viaHTTP *grpc.Server               // for gRPC clients that also offer HTTP/1.1; it is slower
	methods map[string]grpc.StreamDesc // by SERVICE/METHOD

	life context.Context // ends with Shutdown
	end  context.CancelFunc
}

const (
	// requestBytesMax bounds a request. etcd's default is 1.5 MiB.
	requestBytesMax = kv.CommandBytesMax
	// streamsMax bounds the calls of a connection; its client holds back the others. The calls that last
	// cannot fill it, and the gateway lets all others wait.
	streamsMax = gateway.WaitingPerClientMax
	// workers is how many goroutines are kept for requests, which then need not grow a stack.
	workers = 64
	// The windows are fixed, because gRPC would otherwise measure the connection with a ping for each request.
	// streamWindowBytes is what a request that waits may hold; gRPC widens it for one that is being read.
	streamWindowBytes = 64 << 10
	connWindowBytes   = 4 << 20
)

// New returns a Server. The caller must call Serve and Shutdown.
func New(opts Options) *Server {
	s := &Server{opts: opts, member: uint64(opts.Self)}
	s.life, s.end = context.WithCancel(context.Background())
	s.metrics, s.shown.rose = newMetrics(s), make(chan struct{}, 1)
	s.leader.calls.set(true)
	s.leader.streams.set(true)
	services := s.services()
	s.methods = map[string]grpc.StreamDesc{}
	for _, service := range services {
		for _, m := range service.Streams {
			s.methods[service.ServiceName+"/"+m.StreamName] = m
		}
	}
	s.viaHTTP = s.newGRPC(services)
	s.grpc = s.newGRPC(services,
		grpc.MaxConcurrentStreams(streamsMax), grpc.MaxHeaderListSize(kv.HeaderBytesMax), grpc.NumStreamWorkers(workers),
		grpc.StaticStreamWindowSize(streamWindowBytes), grpc.StaticConnWindowSize(connWindowBytes), grpc.ConnectionTimeout(kv.RequestTimeoutDefault),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
	)
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveHTTP),
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: streamsMax, SendPingTimeout: time.Minute, WriteByteTimeout: time.Minute},
		ReadHeaderTimeout: kv.RequestTimeoutDefault, IdleTimeout: time.Hour, MaxHeaderBytes: kv.HeaderBytesMax,
		ErrorLog: slog.NewLogLogger(opts.Logger.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, clientKey{}, c.RemoteAddr())
		},
	}
	return s
}

func (s *Server) newGRPC(services []*grpc.ServiceDesc, options ...grpc.ServerOption) *grpc.Server {
	g := grpc.NewServer(append(options, grpc.MaxRecvMsgSize(requestBytesMax), grpc.ForceServerCodecV2(codec{encoding.GetCodecV2("proto")}))...)
	for _, service := range services {
		g.RegisterService(service, s)
	}
	healthpb.RegisterHealthServer(g, health.NewServer())
	return g
}

func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		s.viaHTTP.ServeHTTP(w, r)
		return
	}
	s.serveJSON(w, r)
}

// Serve serves until Shutdown, and closes l.
func (s *Server) Serve(l net.Listener) {
	context.AfterFunc(s.life, func() { _ = l.Close() })
	toGRPC, toHTTP := newQueue(s.life, l.Addr()), newQueue(s.life, l.Addr())
	var servers sync.WaitGroup
	// They fail only when their queues are closed.
	servers.Go(func() { _ = s.grpc.Serve(toGRPC) })
	servers.Go(func() { _ = s.http.Serve(toHTTP) })
	servers.Go(s.followLeader)
	servers.Go(s.catchUp)
	servers.Go(s.keepCounts)
	s.accept(l, toGRPC, toHTTP)
	servers.Wait()
}

// shutdownWait bounds how long Shutdown waits for clients, some of which never close a stream.
const shutdownWait = 3 * time.Second

// Shutdown ends the streams, waits briefly for other requests, and closes all connections.
func (s *Server) Shutdown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shutdownWait)
	defer cancel()
	s.opts.Gateway.Drain()
	s.end()
	var stopping sync.WaitGroup
	stopping.Go(s.grpc.GracefulStop)
	defer context.AfterFunc(ctx, s.grpc.Stop)()
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close()
	}
	stopping.Wait()
}
