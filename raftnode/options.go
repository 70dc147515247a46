package raftnode

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Options configure a Host.
type Options struct {
	Node kv.NodeID
	// Dir is the host's own directory on FS, for snapshots.
	Dir string
	FS  vfs.FS
	// Mesh must not have been started: Open registers handlers. Its owner starts it
	// after Open and closes it after Close.
	Mesh peer.Mesh
	Logs Logs
	// Machine opens a replica's state machine, or makes an empty one. The host never
	// closes it. It is called once per replica, from Open and Create.
	Machine func(Record) (StateMachine, error)
	// Drop removes the data of a destroyed replica's machine, so that a later incarnation finds
	// nothing; may be nil. It may be called again for data that it has removed.
	Drop func(kv.ServerID) error
	// Alone, if not nil, makes each replica the only voter of its shard before it starts,
	// whatever the others have: only for a node that is left of a cluster without a
	// majority, and whose lost members never return. It is called with the members so
	// far before that is written.
	Alone func(id kv.ServerID, members []kv.Member) error
	// Ended reports whether another shard is known to have replaced a shard. Messages between its
	// replicas are then refused, and the senders give up: after a recovery, a majority of the old
	// replicas may return. May be nil; it must be cheap.
	Ended func(kv.ShardID) bool
	// Peers returns the other nodes, which a replica that has lost its state asks for one (R17). If it
	// is nil, such a replica fails.
	Peers func() []kv.NodeID
	// Vouched reports whether replicas may exchange messages with those of another node (R18). It must be
	// cheap. If it is nil, they may.
	Vouched func(kv.NodeID) bool
	// Now is the wall clock; nil is time.Now.
	Now    func() time.Time
	Timing Timing
	// SnapshotRate limits the bytes of snapshots that leave the node; nil: no limit.
	SnapshotRate *rate.Limiter
	// LogBudget returns the bounds of the logs, which may change with the disk's free space. nil
	// means DefaultLogBudget. It must be cheap.
	LogBudget func() LogBudget
	// Room returns an error while the disk is too full to accept entries and snapshots from
	// other nodes' leaders; may be nil. It is called for each of them and must be cheap. The
	// meta shard's entries are few and always accepted.
	Room func() error
	// Reserve, if not nil, takes some entries although Room returns an error.
	Reserve Reserve
	// Scale has what a node needs for many shards, large ones, and overload. Its zero value works.
	Scale struct {
		// MaySleep reports whether idle shards may sleep (R19), which all nodes must know. It must be cheap.
		MaySleep func() bool
		// Resume lets interrupted transfers of a state continue. Without it they begin again.
		Resume staging.Resume
		// Delay returns how long goroutines have lately waited for a processor, here or on the given node;
		// 0 stands for any. It must be cheap.
		Delay func(kv.NodeID) time.Duration
	}
	Logger *slog.Logger
	Hooks  Hooks
}

// Timing is everything that is measured in time. The zero value of a field is its
// default.
type Timing struct {
	Heartbeat     time.Duration // without a leader for so long, a follower begins an election; 1 s
	Election      time.Duration // an election without a winner is repeated after so long; 1 s
	Lease         time.Duration // a leader that no majority answers for so long steps down; Heartbeat
	Commit        time.Duration // how often a leader without writes sends the commit index; 200 ms
	Append        time.Duration // appends that make no progress are repeated after so long; 1.5 s
	WriteDeadline time.Duration // a write to the log that takes longer is a stall (R13); 3 s
	ClockLimit    time.Duration // how far a leader's clock may be ahead of its voters' (R8); 1 s
	// SnapshotEntries is after how many applied entries a snapshot is taken, unless the logs
	// have passed their budget before; 16384.
	SnapshotEntries int64
	// TrailingEntries is how many entries a snapshot leaves in the log at most, also for
	// followers that need more; no limit for data shards.
	TrailingEntries int64
}

func (t *Timing) setDefaults() {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&t.Heartbeat, time.Second)
	set(&t.Election, time.Second)
	set(&t.Lease, t.Heartbeat) // less would end the leadership of nodes that are merely overloaded
	set(&t.Commit, 200*time.Millisecond)
	set(&t.Append, 1500*time.Millisecond)
	set(&t.WriteDeadline, 3*time.Second)
	set(&t.ClockLimit, time.Second)
	if t.SnapshotEntries == 0 {
		t.SnapshotEntries = 16384
	}
	if t.TrailingEntries == 0 {
		t.TrailingEntries = math.MaxInt64
	}
}

func (o *Options) setDefaults() {
	o.Timing.setDefaults()
	if o.LogBudget == nil {
		o.LogBudget = func() LogBudget { return DefaultLogBudget }
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// validate checks options with defaults.
func (o *Options) validate() error {
	var missing []error
	require := func(ok bool, what string) {
		if !ok {
			missing = append(missing, fmt.Errorf("raftnode: %s is missing", what))
		}
	}
	require(o.Node != 0, "Node")
	require(o.Dir != "", "Dir")
	require(o.FS != nil, "FS")
	require(o.Mesh != nil, "Mesh")
	require(o.Logs != nil, "Logs")
	require(o.Machine != nil, "Machine")
	if o.Mesh != nil && o.Mesh.Self() != o.Node {
		missing = append(missing, fmt.Errorf("raftnode: the mesh is of node %s, not %s", o.Mesh.Self(), o.Node))
	}
	require(o.Timing.TrailingEntries > 0, "a positive TrailingEntries")
	if o.Timing.Heartbeat < 20*time.Millisecond || o.Timing.Election < o.Timing.Heartbeat || o.Timing.Lease > o.Timing.Heartbeat {
		missing = append(missing, errors.New("raftnode: want 20ms ≤ Heartbeat ≤ Election, and Lease ≤ Heartbeat"))
	}
	return errors.Join(missing...)
}
