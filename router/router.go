package router

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Op is the kind of a request, for hooks.
type Op string

const (
	OpRead  Op = "read"
	OpWrite Op = "write"
)

// Timing limits how long the router retries. A zero field means its default.
type Timing struct {
	// Patience is how long a request is retried while no node can serve it (no leader, no
	// quorum, no connection), counted from its first failure. A write that may have been
	// applied is retried until its deadline.
	Patience time.Duration
	// Attempt is the timeout of the first attempt at another node. It doubles after each
	// attempt without an answer.
	Attempt time.Duration
	// LeaderPoll is how often a request that waits for another node checks whether the shard
	// has a new leader. It also bounds how long a read waits for this node's replica, beyond
	// the round trips that it needs.
	LeaderPoll time.Duration
	// LastAttempt is the shortest time before the deadline in which a retry after a pause still
	// begins.
	LastAttempt time.Duration
	// BackoffMin and BackoffMax bound the pause between attempts.
	BackoffMin, BackoffMax time.Duration
	// LockWait is how long a request waits for a lock of a transaction over several shards
	// before this node asks what became of the transaction.
	LockWait time.Duration
	// MinVersionWait is how long a stale read waits for a replica to reach its MinVersion
	// before the leader is asked.
	MinVersionWait time.Duration
}

func (t Timing) withDefaults() Timing {
	t.Patience = cmp.Or(t.Patience, 5*time.Second)
	t.Attempt = cmp.Or(t.Attempt, 2*time.Second)
	t.LeaderPoll = cmp.Or(t.LeaderPoll, 200*time.Millisecond)
	t.LastAttempt = cmp.Or(t.LastAttempt, 100*time.Millisecond)
	t.BackoffMin = cmp.Or(t.BackoffMin, 2*time.Millisecond)
	t.BackoffMax = cmp.Or(t.BackoffMax, 100*time.Millisecond)
	t.LockWait = cmp.Or(t.LockWait, 20*time.Millisecond)
	t.MinVersionWait = cmp.Or(t.MinVersionWait, 100*time.Millisecond)
	return t
}

// Limits bounds the resources of a router. A zero field means its default.
type Limits struct {
	// ForwardsMax and ForwardBytesMax bound the forwarded requests of other nodes that are
	// served at the same time.
	ForwardsMax     int
	ForwardBytesMax int
	// ParallelMax bounds the shards that one request asks at the same time.
	ParallelMax int
	// UnlocksMax bounds the transactions over several shards whose locks this node is removing,
	// together with the replicas that it waits for.
	UnlocksMax int
}

func (l Limits) withDefaults() Limits {
	l.ForwardsMax = cmp.Or(l.ForwardsMax, 4096)
	l.ForwardBytesMax = cmp.Or(l.ForwardBytesMax, 256<<20)
	l.ParallelMax = cmp.Or(l.ParallelMax, 16)
	l.UnlocksMax = cmp.Or(l.UnlocksMax, 1024)
	return l
}

// Hooks observe a router. Each may be nil. They run on the request's goroutine and must not
// block.
type Hooks struct {
	// Forwarded is called after a request to another node was answered or failed.
	Forwarded func(op Op, took time.Duration, err error)
	// Handled is called after this node served a request that another node forwarded.
	Handled func(op Op, took time.Duration, err error)
	// Failed receives the phases of a forwarded request that has failed here.
	Failed func(timing.Record)
	// Shed is called when a forwarded request is refused because too many are being served.
	Shed func(op Op)
	// Retried is called when an attempt failed with this code and another one follows.
	Retried func(op Op, code kv.Code)
	// Transaction is called after a transaction over several shards. outcome is one of those
	// below.
	Transaction func(outcome string, shards int, took time.Duration)
	// Conflict is called when a transaction over several shards has to begin again.
	Conflict func()
	// Recovered is called after this node has ended an attempt at a transaction over several
	// shards in place of its coordinator.
	Recovered func()
	// Watched is called with the number of changes that a watch returns, WatchHeld with the time
	// that changes have waited for other shards of their watches, and WatchExpired when a watch ends
	// because its changes are no longer kept.
	Watched      func(changes int)
	WatchHeld    func(time.Duration)
	WatchExpired func()
	// Closed is called after a shard that this node leads was closed for a watch. logged is true if
	// that took a log entry.
	Closed func(logged bool)
}

// The outcomes of transactions over several shards, for hooks.
const (
	TxnCommitted  = "committed"
	TxnRefused    = "refused" // a condition was false, or an operation did not fit its value
	TxnNotApplied = "not-applied"
	TxnUnknown    = "unknown"
)

// Options configure a Router. Self, Local, Map and Peers are required.
type Options struct {
	Self  kv.NodeID
	Local Local
	Map   Map
	Peers Peers
	Now   func() time.Time // wall clock, for request ids; nil = time.Now
	// Propose has this node's replica apply a proposal, as Local.Propose does for a plain command. If
	// nil, the router calls the methods of Local.
	Propose func(ctx context.Context, shard kv.ShardID, p proposal.Proposal) ([]byte, error)
	// Check returns an error for a command that this node's state machine would not apply. It
	// is called before this node proposes a command of another node, which may run another
	// release. If nil, every command is proposed.
	Check func(command []byte, versions uint32) error
	// Level returns the cluster's level as far as this node knows it. Requests that need a higher
	// one are refused as unavailable. If nil, the level follows from Transactions.
	Level func() kv.Level
	// Transactions reports whether the cluster has kv.Level2. If nil, it does not.
	//
	// Deprecated: Set Level.
	Transactions func() bool
	// Expirer, if not nil, keeps requests from finding keys long after their expiry.
	Expirer Expirer
	// RoundTrip returns the measured round trip to a node, and reports whether the node answers. It
	// must be cheap. If nil, all nodes are equally near.
	RoundTrip func(kv.NodeID) (time.Duration, bool)
	// History returns the cluster's setting of that name. The shorter it is, the more often watches
	// of quiet ranges advance. If nil, they advance once a minute.
	History func() time.Duration
	// Queue is where forwarded requests wait while the node is saturated; nil: they do not.
	Queue  *admission.Queue
	Logger *slog.Logger // nil = none
	Hooks  Hooks
	Timing Timing
	Limits Limits
}

// Router serves the keys of all shards from this node. It is safe for concurrent use.
type Router struct {
	ownReplicas
	self   kv.NodeID
	shards Map
	network
	now    func() time.Time
	check  func(command []byte, versions uint32) error
	log    *slog.Logger
	hooks  Hooks
	timing Timing
	limits Limits

	leaders  leaderCache
	searches searches
	turn     atomic.Uint32 // rotates over the replicas for requests that any replica can serve
	seenMs   atomic.Int64  // the latest time that a shard has reported

	level     func() kv.Level
	running   set[attemptID] // attempts at transactions over several shards that this node coordinates
	resolving set[attemptID] // attempts of any node whose end this node is finding out

	handlers   handlerGate
	background handlerGate // removes locks, and waits for replicas that lag
	watches    watches
}

// network gives access to the other nodes.
type network struct {
	peers     Peers
	answers   answerDecoder
	shared    sharedReads
	roundTrip func(kv.NodeID) (time.Duration, bool)
	queue     *admission.Queue     // for their requests
	delay     func() time.Duration // queue.Delay
}

// ownReplicas gives access to this node's replicas.
type ownReplicas struct {
	local   Local
	submit  func(context.Context, kv.ShardID, proposal.Proposal) ([]byte, error)
	expirer Expirer // may be nil
}

// New returns a Router. It starts nothing.
func New(o Options) *Router {
	r := &Router{
		self:        o.Self,
		ownReplicas: ownReplicas{o.Local, o.Propose, o.Expirer},
		shards:      o.Map,
		network:     network{peers: o.Peers, roundTrip: o.RoundTrip, queue: o.Queue, delay: o.Queue.Delay},
		now:         o.Now,
		check:       o.Check,
		log:         o.Logger,
		hooks:       o.Hooks,
		timing:      o.Timing.withDefaults(),
		limits:      o.Limits.withDefaults(),
		level:       o.level(),
	}
	if r.submit == nil {
		r.submit = o.proposeThroughLocal
	}
	if r.now == nil {
		r.now = time.Now
	}
	if r.roundTrip == nil {
		r.roundTrip = func(kv.NodeID) (time.Duration, bool) { return 0, true }
	}
	if r.log == nil {
		r.log = slog.New(slog.DiscardHandler)
	}
	r.leaders.nodes = map[kv.ShardID]kv.NodeID{}
	r.handlers.init(r.limits)
	r.background.init(Limits{ForwardsMax: r.limits.UnlocksMax})
	r.background.queue = o.Queue
	r.watches.init(r, o.History)
	return r
}

// Register registers the handlers of forwarded requests.
func (r *Router) Register() {
	r.peers.Handle(methodForwardRead, r.handleRead)
	r.peers.Handle(methodForwardPropose, r.handlePropose)
	r.peers.Handle(methodAttempt, r.handleAttempt)
	r.peers.Handle(methodTail, r.handleTail)
}

// Close refuses new forwarded requests, cancels those being served, and returns when their
// handlers have ended. Requests of this node's own clients fail with CodeDraining when they
// would have to wait. Other nodes remove the locks that are left.
func (r *Router) Close() {
	r.handlers.close()
	r.background.close()
	r.watches.close()
}

// bounded adds the default deadline to ctx if it has none.
func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, noCancel
	}
	return context.WithTimeout(ctx, kv.RequestTimeoutDefault)
}

func noCancel() {}

// observe records a shard's time. New request ids are dated no earlier: otherwise a node whose
// clock is behind would make ids that shards have already forgotten.
func (r *Router) observe(ms int64) {
	for {
		seen := r.seenMs.Load()
		if ms <= seen || r.seenMs.CompareAndSwap(seen, ms) {
			return
		}
	}
}

// remoteReplicas returns the replicas of d on other nodes, beginning with a different one each
// time.
func (r *Router) remoteReplicas(d *kvpb.ShardDescriptor) iter.Seq[*kvpb.ReplicaDescriptor] {
	return func(yield func(*kvpb.ReplicaDescriptor) bool) {
		for n, from := len(d.Replicas), int(r.turn.Add(1)); n > 0; n-- {
			if rep := d.Replicas[(from+n)%len(d.Replicas)]; kv.NodeID(rep.Node) != r.self && !yield(rep) {
				return
			}
		}
	}
}
