package sim

import (
	"fmt"
	"io"
	"log/slog"
	"time"
)

// Config is one run. Zero fields take defaults.
type Config struct {
	Seed    uint64
	Nodes   int // 3
	Shards  int // 4
	Groups  int // groups of keys in each shard; 3
	Clients int // 16
	Ops     int // operations to ask for; 20,000

	// Think bounds the pause of a client between two operations. 40 ms
	Think time.Duration
	// FaultEvery is the mean pause between two faults of one kind of nemesis; 2 s.
	// Negative: no faults.
	FaultEvery time.Duration
	// ChangeEvery is the mean pause between two changes of one kind of the cluster's own
	// shape: ranges, replicas, nodes. Zero: none, and the cluster keeps the shape that it
	// is founded with.
	ChangeEvery time.Duration
	// Spares are machines that are not of the cluster when it is founded, and may join
	// it; 0.
	Spares int
	// Zones is how many zones the machines lie in, in turns; 0 = none.
	Zones int
	// Apart is the round trip between machines of different zones.
	Apart time.Duration
	// Rules has placement rules change as well. It needs Zones and ChangeEvery.
	Rules bool
	// Sick adds bad blocks, disks that are put back to a copy, and clocks that jump.
	Sick bool

	// Liveness is set for a run with a liveness phase.
	Liveness

	// SyncLag bounds how long a sync takes; 8 ms. Negative: no time.
	SyncLag time.Duration
	// LogKept is how many entries a snapshot leaves in a shard's log; 48, so that replicas that
	// lag behind install snapshots.
	LogKept int64
	// CheckWithin bounds the search for a linearization of one group, in real time;
	// 2 min.
	CheckWithin time.Duration

	Logger *slog.Logger // of the nodes; nil = none
	Trace  io.Writer    // receives the schedule while it happens; may be nil
}

// Liveness has the settings under which a run's timing is checked.
type Liveness struct {
	// Bandwidth is that of each link, in bytes per second; 0 = no limit.
	Bandwidth int
	// SteadyBytes is the size of the steady writer's values.
	SteadyBytes int
	// Shipped gives the nodes the timeouts and the log sizes of a release. LogKept is then ignored.
	Shipped bool
}

func (c Config) withDefaults() Config {
	orDefault(&c.Nodes, 3)
	orDefault(&c.Shards, 4)
	orDefault(&c.Groups, 3)
	orDefault(&c.Clients, 16)
	orDefault(&c.Ops, 20_000)
	orDefault(&c.Think, 40*time.Millisecond)
	orDefault(&c.FaultEvery, 2*time.Second)
	orDefault(&c.SyncLag, 8*time.Millisecond)
	orDefault(&c.LogKept, 48)
	orDefault(&c.CheckWithin, 2*time.Minute)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func orDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// String returns the configuration on one line.
func (c Config) String() string {
	return fmt.Sprintf("seed=%d nodes=%d+%d zones=%d apart=%s shards=%d groups=%d clients=%d ops=%d fault-every=%s change-every=%s sync-lag=%s",
		c.Seed, c.Nodes, c.Spares, c.Zones, c.Apart, c.Shards, c.Groups, c.Clients, c.Ops, c.FaultEvery, c.ChangeEvery, c.SyncLag)
}
