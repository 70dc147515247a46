package httpd

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/mux"

	"github.com/quorate-db/quorate/httpd/h1"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Options configures a Server. Cluster, Health and either Data or Gateway are required.
type Options struct {
	Data    Data
	Cluster Cluster
	Health  Health
	Admin   Admin        // nil: its routes answer 503
	Access  Access       // nil: requests need no token, and may do everything
	Tokens  Tokens       // nil: its routes answer 503
	Audit   Audit        // nil: its route answers 404
	Metrics http.Handler // nil: /metrics is 404
	Hooks   Hooks
	Logger  *slog.Logger // nil: logs are dropped
	Release string       // the version of the binary
	Self    kv.NodeID

	// AllowedHosts are host names under which clients without tokens may reach this
	// node, beside IP addresses, localhost and what the cluster's nodes advertise.
	AllowedHosts []string
	// AllowedOrigins are the web origins whose pages may call the data API, each as browsers
	// send it in the header Origin.
	AllowedOrigins []string
	// FoundedAtLevel1 reports whether the release of kv.Level1 founded the cluster; nil = no. That
	// release computed other fingerprints of requests, and its clusters keep them, so that they
	// recognize a retry across the upgrade.
	FoundedAtLevel1 func() bool

	// Origin returns the cluster's id, "" while this node does not know it, and the time of its
	// founding, 0 if that is not known. With them, cursors of other clusters are refused. It may be nil.
	Origin func() (id string, foundedMs int64)

	// Now is the clock that dates request ids; nil: time.Now.
	Now func() time.Time

	// TLS, if not nil, is spoken on every listener. For HTTP/2 it has to offer "h2".
	TLS *tls.Config

	Limits Limits

	// Gateway is what a node shares among its protocols. It takes the place of Data, Access, Now and
	// all Limits except the timeouts. If it is nil, New makes one of those.
	Gateway *gateway.Gateway
}

// Limits bounds the load of one node; a zero means the default in package kv.
type Limits struct {
	DataInFlight      int   // requests
	ControlInFlight   int   // requests
	StreamsInFlight   int   // streaming scans
	WatchesInFlight   int   // watches
	ProbesInFlight    int   // requests for health and metrics
	BodyBytesInFlight int64 // request bodies held
	// AnswerBytesInFlight bounds answers to reads that are held, small ones apart.
	AnswerBytesInFlight int64

	Connections        int // of clients
	ConnectionsReserve int // in addition, for requests that are not about keys

	// The share of one client address.
	DataPerClient        int
	StreamsPerClient     int
	WatchesPerClient     int
	BodyBytesPerClient   int64
	AnswerBytesPerClient int64
	ConnectionsPerClient int
	// LargeBytesPerClient is how many bytes of large bodies and answers one client has
	// in a second; negative = no bound.
	LargeBytesPerClient int64

	HeaderTimeout time.Duration // for request line and headers; 10 s
	IdleTimeout   time.Duration // of a connection between requests; 2 min
	// CloseGrace is how long a request goes on after its client has closed the
	// connection; 2 s. The client may have closed its sending half alone, as `nc -N`
	// does, and still read the answer.
	CloseGrace time.Duration
}

const (
	headerTimeoutDefault = 10 * time.Second
	idleTimeoutDefault   = 2 * time.Minute
	closeGraceDefault    = 2 * time.Second
	// Requests have shorter deadlines of their own; these end what escapes them.
	readTimeout  = kv.RequestTimeoutMax + 5*time.Second
	writeTimeout = kv.RequestTimeoutMax + 15*time.Second
	// streamsPerConnection bounds the requests in flight on a connection of HTTP/2;
	// one of HTTP/1 has one.
	streamsPerConnection = 100
)

// Server is the HTTP edge of one node.
type Server struct {
	opts    Options
	member  Member
	log     *slog.Logger
	mux     *mux.Router
	conns   *h1.Server
	origins *origins
	pages   map[string]*endpoint // of the web console, by path
	early   map[string]*endpoint // of the operations on keys, by path; their requests may wait early
	self    []string             // this node's id as a header value
	openapi []byte
	cluster atomic.Pointer[[]string] // the cluster's id as a header value

	gateway *gateway.Gateway
	pool    sync.Pool // *exchange
}

// New makes a Server that does not listen yet.
func New(opts Options) *Server {
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	if opts.Gateway == nil {
		opts.Gateway = opts.newGateway()
	}
	l := &opts.Limits
	l.setTimeouts()
	s := &Server{
		opts:    opts,
		log:     opts.Logger,
		origins: newOrigins(opts.AllowedHosts, opts.TLS != nil),
		self:    []string{opts.Self.String()},
		openapi: openAPIDocument(),
		gateway: opts.Gateway,
	}
	s.pool.New = func() any { return &exchange{s: s} }
	s.mux, s.pages = s.routes(), consoleRoutes()
	s.conns = h1.New(&http.Server{
		Handler:           s,
		ReadHeaderTimeout: l.HeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       l.IdleTimeout,
		MaxHeaderBytes:    kv.HeaderBytesMax,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: streamsPerConnection},
		ConnContext:       s.withPlace,
		ConnState:         s.onState,
		ErrorLog:          slog.NewLogLogger(opts.Logger.Handler(), slog.LevelDebug),
	}, h1.Options{Prefix: keyPrefix, Also: accompaniesKeys, TLS: s.queuedTLS(), Logger: opts.Logger, CloseGrace: l.CloseGrace, Admit: s.admitOrRefuse})
	return s
}

// accompaniesKeys reports whether a request is one that busy clients send between those for keys, and
// has no streamed response. In net/http it would also slow down all later requests of its connection.
func accompaniesKeys(r *http.Request) bool {
	switch path, _, _ := strings.Cut(r.RequestURI, "?"); path {
	case "/v1/txn", "/v1/query", "/v1/batch":
		return r.Method == http.MethodPost
	case "/livez", "/v1/nodes", "/v1/shards", "/v1/tokens/self":
		return r.Method == http.MethodGet
	case "/v1/kv":
		accept := r.Header["Accept"]
		return r.Method == http.MethodGet && (len(accept) == 0 || len(accept) == 1 && (accept[0] == "*/*" || accept[0] == headerJSON[0]))
	}
	return false
}

// newGateway returns a gateway for this server alone.
func (o *Options) newGateway() *gateway.Gateway {
	l := &o.Limits
	return gateway.New(gateway.Options{Data: o.Data, Access: o.Access, Now: o.Now, Limits: gateway.Limits{
		DataInFlight:         l.DataInFlight,
		ControlInFlight:      l.ControlInFlight,
		StreamsInFlight:      l.StreamsInFlight,
		WatchesInFlight:      l.WatchesInFlight,
		ProbesInFlight:       l.ProbesInFlight,
		BodyBytesInFlight:    l.BodyBytesInFlight,
		AnswerBytesInFlight:  l.AnswerBytesInFlight,
		Connections:          l.Connections,
		ConnectionsReserve:   l.ConnectionsReserve,
		DataPerClient:        l.DataPerClient,
		StreamsPerClient:     l.StreamsPerClient,
		WatchesPerClient:     l.WatchesPerClient,
		BodyBytesPerClient:   l.BodyBytesPerClient,
		AnswerBytesPerClient: l.AnswerBytesPerClient,
		ConnectionsPerClient: l.ConnectionsPerClient,
		LargeBytesPerClient:  l.LargeBytesPerClient,
	}})
}

func (l *Limits) setTimeouts() {
	l.HeaderTimeout = cmp.Or(l.HeaderTimeout, headerTimeoutDefault)
	l.IdleTimeout = cmp.Or(l.IdleTimeout, idleTimeoutDefault)
	l.CloseGrace = cmp.Or(l.CloseGrace, closeGraceDefault)
}

// SetMember must be called before the server gets its first request, if at all.
func (s *Server) SetMember(m Member) { s.member = m }

// Handler returns the handler of all routes, for use in another server.
func (s *Server) Handler() http.Handler { return s }

// Serve answers on a listener until Shutdown, then returns nil. It may be called for
// several listeners.
func (s *Server) Serve(l net.Listener) error {
	if err := s.conns.Serve(l); err != nil {
		return fmt.Errorf("serve http on %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown makes /readyz fail, ends streams, refuses new connections, and returns when every
// request in flight was answered. When ctx is done, it closes what is left and returns the context's
// error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.gateway.Drain()
	return s.conns.Shutdown(ctx)
}

// InFlight returns how many requests of each kind are being served.
func (s *Server) InFlight() (data, control, streams int) {
	f := s.gateway.Figures()
	return f.Data, f.Control, f.Streams
}

// Watches returns how many watches there are.
func (s *Server) Watches() int { return s.gateway.Figures().Watches }

// WaitingWrites returns how many of the watches are writes that wait for their key to be removed.
func (s *Server) WaitingWrites() int { return s.gateway.Figures().WaitingWrites }

// Probes returns how many requests for health and metrics are being served.
func (s *Server) Probes() int { return s.gateway.Figures().Probes }

// Connections returns how many connections of clients there are, how many of the reserve
// beside them, and how many were refused since the start.
func (s *Server) Connections() (inside, reserved int, refused int64) {
	f := s.gateway.Figures()
	return f.Connections, f.Reserved, f.Refused
}
