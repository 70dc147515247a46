package etcdapi

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

const (
	// leaderCheck is how often the port asks this node's replica for the leader, and leaderProbe how often
	// it asks other nodes if there is no such replica.
	leaderCheck = 250 * time.Millisecond
	leaderProbe = time.Second
	// leaderPatience is how long the port looks for a leader before requests that require one fail.
	// Streams last twice as long, because they cost more to begin again.
	leaderPatience = 1500 * time.Millisecond
)

// leadership is what the port knows about the leader of its keyspace.
type leadership struct {
	node           atomic.Uint64 // 0 = not known
	calls, streams condition
}

// condition is a condition whose end can be waited for. One goroutine sets it.
type condition struct {
	current atomic.Pointer[context.Context]
	end     context.CancelFunc
}

// lasts returns a context that ends with the condition.
func (p *condition) lasts() context.Context { return *p.current.Load() }

func (p *condition) holds() bool { return p.lasts().Err() == nil }

func (p *condition) set(holds bool) {
	if !holds {
		p.end()
	} else if p.end == nil || !p.holds() {
		ctx, end := context.WithCancel(context.Background())
		p.end = end
		p.current.Store(&ctx)
	}
}

// bound returns a context that also ends with the condition. Its cause is then etcd's "no leader".
func (p *condition) bound(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(p.lasts(), func() { cancel(rpctypes.ErrGRPCNoLeader) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

func requiresLeader(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
}

// followLeader keeps s.leader up to date until Shutdown.
func (s *Server) followLeader() {
	var last kv.NodeID
	for seen, wait := time.Now(), time.Duration(0); task.Pause(s.life, wait); {
		var node kv.NodeID
		var missing bool
		if node, missing, wait = s.findLeader(); !missing {
			seen = time.Now()
		}
		if node != 0 && node != last {
			last = node
			s.metrics.leaderChanges.Inc()
		}
		s.leader.node.Store(uint64(node))
		s.leader.calls.set(!missing)
		s.leader.streams.set(time.Since(seen) < 2*leaderPatience)
	}
}

// findLeader returns the leader, and when to look again. A keyspace that is not open misses none: its
// requests fail with an error that says so.
func (s *Server) findLeader() (node kv.NodeID, missing bool, again time.Duration) {
	info, ok := s.opts.Find(s.opts.Keyspace)
	if !ok {
		return 0, false, leaderCheck
	}
	if node := s.opts.Leader(info.Shard); node != 0 {
		return node, false, leaderCheck
	}
	ctx, cancel := context.WithTimeout(s.life, leaderPatience)
	defer cancel()
	served, err := s.readStatus(ctx, info.Prefix, kv.ReadOptions{})
	if err != nil && kv.ReasonOf(err) == 0 {
		return 0, true, leaderCheck / 10
	}
	return served.Node, false, leaderProbe
}
