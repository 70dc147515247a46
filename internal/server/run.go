package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/internal/diskspace"
	"github.com/quorate-db/quorate/internal/distant"
	"github.com/quorate-db/quorate/internal/etcdapi"
	"github.com/quorate-db/quorate/internal/pki"
	"github.com/quorate-db/quorate/internal/selfcheck"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/metrics"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

// Run runs a node with its listeners until ctx ends, then shuts it down cleanly. It returns an
// error if something fails that the process must not survive. After a stop because of a full
// disk, it restarts the node when there is space; after one for a damaged database or a second
// cluster, at once.
func Run(ctx context.Context, config Config, log *slog.Logger) error {
	for {
		err := runOnce(ctx, config, log)
		if ctx.Err() == nil && (errors.Is(err, selfcheck.ErrRebuild) || errors.Is(err, errSecondCluster)) {
			continue
		}
		if ctx.Err() != nil || !diskspace.IsFull(err) {
			return err
		}
		if err := diskspace.Await(ctx, engine.DiskFS(), config.DataDir, err, log); err != nil {
			return err
		}
	}
}

func runOnce(ctx context.Context, config Config, log *slog.Logger) error {
	p := &process{config: config, log: log}
	p.meter, p.etcdMetrics = p.newMetrics(), etcdapi.NewNodeMetrics()
	if err := p.secure(); err != nil {
		return err
	}
	peers, err := p.listen(ctx)
	if err != nil {
		return err
	}
	defer p.follow(ctx)()
	node, err := Open(ctx, config, World{
		FS:     engine.DiskFS(),
		OnDisk: true,
		Mesh:   p.mesh(peers),
		Now:    time.Now,
		Logger: log,
		Hooks:  p.hooks(),

		Problems: p.problems,
		Metrics:  p.metricsText,
		Pressure: relieve(config.Memory),
		CPUTime:  cpuTime,
		Cores:    cpu.Capacity,
		Delay:    p.lags.delay,
	})
	if err != nil {
		return errors.Join(err, ignoreClosed(peers.Close()))
	}
	p.node = node
	p.shut.Store(true)
	p.opened.Store(node)
	if serve, err := p.awaitOneCluster(ctx); !serve {
		return errors.Join(err, p.closeNode(context.WithoutCancel(ctx)))
	}
	return p.serve(ctx)
}

// process is a node with its HTTP server.
type process struct {
	config       Config
	log          *slog.Logger
	meter        *metrics.Metrics
	ring         *pki.Keyring            // nil without a cluster secret
	issued       *pki.Issued             // nil without certificate files for traffic between nodes
	webTLS       *tls.Config             // nil: clients are served over plain HTTP
	looks        []func()                // at files that may change
	certificates []func() []pki.Validity // the validity periods of watched certificates

	webHosts []string // names and addresses in the cluster's certificate for clients

	node        *Node
	opened      atomic.Pointer[Node] // node, for hooks that may run before it is set
	shut        atomic.Bool          // the node does not serve clients, or is about to stop
	lags        lags
	etcdMetrics *etcdapi.NodeMetrics
	stopEtcd    func(context.Context)
}

// ignoreClosed forgives closing a listener that the mesh has closed already.
func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// listen listens for other nodes. It also checks that nothing else listens on the port for clients, so
// that a port in use has no side effects. It does not open that port: until the node can serve,
// clients must be refused, which sends them to another node.
func (p *process) listen(ctx context.Context) (net.Listener, error) {
	probe := net.Dialer{Timeout: time.Second}
	if other, err := probe.DialContext(ctx, "tcp", p.config.HTTP.Listen); err == nil {
		_ = other.Close()
		if other.LocalAddr().String() != other.RemoteAddr().String() { // else it has reached itself
			return nil, fmt.Errorf("--http-listen: listen tcp %s: %w", p.config.HTTP.Listen, syscall.EADDRINUSE)
		}
	}
	var lc net.ListenConfig
	peers, err := lc.Listen(ctx, "tcp", p.config.Peer.Listen)
	if err != nil {
		return nil, fmt.Errorf("--peer-listen: %w", err)
	}
	return peers, nil
}

func (p *process) listenHTTP(ctx context.Context) (net.Listener, error) {
	lc := net.ListenConfig{KeepAlive: -1} // four system calls; package h1 makes them for connections that may last
	l, err := lc.Listen(ctx, "tcp", p.config.HTTP.Listen)
	if err != nil {
		return nil, fmt.Errorf("--http-listen: %w", err)
	}
	return l, nil
}

// mesh returns the constructor of the TCP mesh on a listener.
func (p *process) mesh(l net.Listener) func(*Identity, func(kv.NodeID) (string, bool), func(map[kv.NodeID]string)) (Mesh, error) {
	return func(id *Identity, lookup func(kv.NodeID) (string, bool), learn func(map[kv.NodeID]string)) (Mesh, error) {
		hooks := p.hooks().Peer
		hooks.Misdialled = p.misdialled
		hooks.Lost = id.lost
		next := hooks.Peer
		hooks.Peer = func(info peer.PeerInfo) {
			learn(map[kv.NodeID]string{info.ID: info.Advertise})
			if next != nil {
				next(info)
			}
		}
		o := peer.Options{
			Self:      id.Node(),
			ClusterID: id.ClusterID,
			Advertise: p.config.Peer.Advertise,
			Listener:  l,
			Directory: lookup,
			Admit:     id.admit,
			Logger:    p.log,
			Hooks:     hooks,
		}
		if p.config.PeerDelays != "" {
			o.Dial = distant.Dialer(p.config.PeerDelays, p.config.Zone)
		}
		var err error
		if o.Security, err = p.peerSecurity(id.Node()); err != nil {
			return nil, err
		}
		m, err := peer.New(o)
		if err != nil {
			return nil, err
		}
		m.Handle(peer.MethodEtcdURL, p.serveEtcdURL)
		return timedMesh{m, &p.lags}, nil
	}
}

// serve runs the HTTP server until ctx ends or the node fails, then stops both: the HTTP server
// first, while the node can still answer requests in flight.
func (p *process) serve(ctx context.Context) error {
	authn, err := p.startAuth()
	if err != nil {
		return errors.Join(err, p.closeNode(ctx))
	}
	defer authn.close()
	l, err := p.listenHTTP(ctx)
	if err != nil {
		return errors.Join(err, p.closeNode(ctx))
	}
	defer p.node.load.start(ctx)()
	gate, closeGate := p.newGateway(ctx, authn.tokens)
	defer closeGate()
	if p.stopEtcd, err = p.serveEtcd(ctx, gate); err != nil {
		return errors.Join(err, l.Close(), p.closeNode(ctx))
	}
	probes := health{p.node, authn.tokens}
	edge := httpd.New(httpd.Options{
		Admin:   admin{p.node.Control(), p.node},
		Gateway: gate,
		Tokens:  p.node.Control(),
		Audit:   authn.logs,
		Cluster: clusterViews{p.node.Control()},
		Health:  probes,
		Metrics: p.meter.Handler(),
		Hooks:   authn.hooks(hooksOf(p.meter).HTTP),
		Logger:  p.node.log,
		Release: p.config.Release,
		Now:     p.node.world.Now,
		TLS:     p.webTLS,
		Self:    p.node.Identity().Node(),

		Origin:          p.node.origin,
		AllowedHosts:    p.config.hosts(),
		AllowedOrigins:  p.config.Clients.origins(),
		FoundedAtLevel1: p.node.FoundedAtLevel1,
	})
	edge.SetMember(p.member())
	p.meter.Watch(func() metrics.Snapshot {
		s := snapshot(p.node, edge)
		s.Checks = append(s.Checks, probes.tokenChecks()...)
		if p.ring != nil {
			s.Secrets = p.ring.IDs()
		}
		for _, term := range p.validities() {
			s.Certificates = append(s.Certificates, metrics.Certificate{Use: string(term.Use), Begin: term.Begin, End: term.End})
		}
		return s
	})
	served := make(chan error, 1)
	go func() { served <- edge.Serve(l) }()
	p.log.Info("listening", "http", l.Addr().String(), "peer", p.config.Peer.Listen, "name", p.node.name(), "node", p.node.Identity().Node())

	var failure error
	select {
	case <-ctx.Done():
		p.log.Info("stopping")
	case failure = <-p.node.Fatal():
		p.log.Error("the node failed", "err", failure)
	case failure = <-p.node.Control().Failed():
		p.log.Error("cannot join the cluster", "err", failure)
	case failure = <-served:
		served <- nil
	}
	return errors.Join(failure, p.stop(context.WithoutCancel(ctx), edge, served))
}

func (p *process) closeNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.config.Timing.ShutdownWait)
	defer cancel()
	return p.node.Close(ctx)
}

// stopGrace is how much longer than Timing.ShutdownWait a node may take to stop.
const stopGrace = 10 * time.Second

// stop stops the HTTP server and the node. If the node hangs, for instance on a disk that does
// not respond, stop returns without it: everything acknowledged is on disk, so this is as safe
// as a crash.
func (p *process) stop(ctx context.Context, edge *httpd.Server, served <-chan error) error {
	ctx, cancel := context.WithTimeout(ctx, p.config.Timing.ShutdownWait)
	defer cancel()
	stopped := make(chan error, 1)
	go func() {
		// While other nodes take over, clients are still served: their requests are
		// forwarded.
		var handing sync.WaitGroup
		handing.Go(func() { p.node.host.HandOver(ctx) })
		handing.Go(func() { p.stopEtcd(ctx) })
		edgeErr := edge.Shutdown(ctx)
		handing.Wait()
		serveErr := <-served
		if errors.Is(serveErr, http.ErrServerClosed) {
			serveErr = nil
		}
		stopped <- errors.Join(edgeErr, serveErr, p.node.Close(ctx))
	}()
	late := time.NewTimer(p.config.Timing.ShutdownWait + stopGrace)
	defer late.Stop()
	select {
	case err := <-stopped:
		return err
	case <-late.C:
		return errors.New("the node did not stop in time; nothing that was acknowledged is lost")
	}
}
