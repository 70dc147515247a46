package gateway

import (
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// Options configures a Gateway.
type Options struct {
	Data   Data
	Access Access // nil: requests need no token, and may do everything
	Limits Limits
	Load   Load // nil: there are no hot keys and no history
	// Queue is where requests wait while the node is saturated; nil: they do not.
	Queue *admission.Queue
	// KeyspaceOf returns the name of the keyspace that holds a key, or "". It must be cheap, and may be nil.
	KeyspaceOf func(key []byte) string
	// ShardOf returns the shard that holds a key, or 0. It must be cheap, and may be nil.
	ShardOf func(key []byte) kv.ShardID
	// Level returns the cluster's level; nil: kv.Level3.
	Level func() kv.Level
	// Now is the clock that dates request ids and expires tokens; nil: time.Now.
	Now func() time.Time
	// Count, if not nil, is called when an operation on keys has ended. It must not block.
	Count func(Operation)
	// SlowLog, if not nil, receives the operations on keys that were slow.
	SlowLog SlowLog
	// Trace, if not nil, receives every operation on keys that has ended, and returns the id of its
	// trace, "" if it has none. It must not block or keep the record.
	Trace func(timing.Parent, *timing.Record) string
}

// Operation describes an operation on keys that has ended.
type Operation struct {
	Op       kv.ClientOp
	Code     kv.Code    // of the error, "" for a success
	Outcome  kv.Outcome // of the error
	Duration time.Duration
	Waited   bool // for a key to change, as its client had asked
}

// Gateway holds what the requests of one node share. It is safe for concurrent use.
type Gateway struct {
	opts              Options
	connections       connections
	large, largePages largeKeys // values by their keys, and pages by their first keys

	budgets               // of which each client has a share
	control, probes       limit.Budget
	ranges                limit.Budget // see holdRange
	parked                limit.Budget // see memoryOf
	lines                 keyspaceLines
	outboxes              outboxes
	waitingWrites, queued atomic.Int64

	shutdown
}

// shutdown is the state of Drain.
type shutdown struct {
	draining atomic.Bool
	drain    chan struct{} // closed when draining begins
}

// New returns a Gateway.
func New(opts Options) *Gateway {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.Level == nil {
		opts.Level = func() kv.Level { return kv.Level3 }
	}
	l := &opts.Limits
	l.setDefaults()
	g := &Gateway{
		opts:     opts,
		control:  limit.NewBudget(int64(l.ControlInFlight), nil),
		probes:   limit.NewBudget(int64(l.ProbesInFlight), nil),
		ranges:   limit.NewBudget(l.RangeBytes, nil),
		parked:   limit.NewBudget(l.AnswerBytesInFlight/2, nil),
		lines:    keyspaceLines{places: l.DataInFlight, waiting: waitingMax},
		outboxes: outboxes{stallTime: l.StallTime},
		shutdown: shutdown{drain: make(chan struct{})},
	}
	g.initNode(l)
	g.connections = connections{limits: l, node: &g.budgets}
	return g
}

// Limits returns the limits in force, with their defaults.
func (g *Gateway) Limits() Limits { return g.opts.Limits }

// Level returns the cluster's level.
func (g *Gateway) Level() kv.Level { return g.opts.Level() }

// Open reports whether requests are accepted without a token.
func (g *Gateway) Open() bool { return g.opts.Access == nil }

// Drain ends streams and waits, because the node is shutting down. Other requests go on.
func (g *Gateway) Drain() {
	if !g.draining.Swap(true) {
		close(g.drain)
	}
}

// Draining reports whether Drain was called.
func (g *Gateway) Draining() bool { return g.draining.Load() }

// Drained returns a channel that Drain closes.
func (g *Gateway) Drained() <-chan struct{} { return g.drain }

// Figures is the present load of a Gateway.
type Figures struct {
	Data, Control, Streams, Watches, Probes int // requests in flight; Watches includes ClassSession

	WaitingWrites          int   // among the watches: writes that wait for their key to be removed
	Queued                 int   // requests that wait for their turn, or for room for a body or a response
	BodyBytes, AnswerBytes int64 // held in memory
	RangeBytes             int64 // see holdRange

	Connections, Reserved int   // within the limit, and in the reserve
	Refused               int64 // connections, since the start
	Clients               int   // addresses that are remembered
}

// Figures returns the present load.
func (g *Gateway) Figures() Figures {
	f := Figures{
		Data: int(g.data.Used()), Control: int(g.control.Used()), Streams: int(g.streams.Used()),
		Watches: int(g.watches.Used()) + int(g.sessions.Used()), Probes: int(g.probes.Used()),
		WaitingWrites: int(g.waitingWrites.Load()), Queued: int(g.queued.Load()) + int(g.waiting.Used()),
		BodyBytes: g.bodies.Used(), AnswerBytes: g.answers.Used(), RangeBytes: g.ranges.Used(),
	}
	a := &g.connections
	a.mu.Lock()
	defer a.mu.Unlock()
	f.Connections, f.Reserved, f.Refused, f.Clients = a.inside, len(a.reserve), a.refused.Load(), len(a.clients)
	return f
}
