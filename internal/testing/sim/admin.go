package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/metapb"
)

// admin performs an operator's commands, through any node of the cluster.
type admin = *placement.Control

// askWithin bounds one request to the control plane.
const askWithin = 10 * time.Second

// founding returns the initial settings of a run's cluster. Unless the run changes shapes, the
// cluster keeps its shards.
func founding(c Config) kv.ClusterConfig {
	out := kv.DefaultClusterConfig()
	out.DeadGrace, out.SplitBytes, out.SplitLoad, out.MergeBytes = kv.Duration(time.Hour), 0, 0, 0
	out.History = kv.Duration(20 * time.Second)
	if c.Nodes == 1 {
		out.ReplicationFactor = 1
	}
	if c.ChangeEvery > 0 {
		out.DeadGrace = kv.Duration(deadGrace)
	}
	return out
}

// deadGrace is the time after which the replicas of a silent machine are replaced. Some faults are
// shorter, some longer.
const deadGrace = 6 * time.Second

// admin returns a client for administration through some running machine, nil if none runs.
func (n *nemesis) admin() admin {
	members := n.c.members()
	for _, i := range n.rng.Perm(len(members)) {
		if running := members[i].server(); running != nil {
			return running.Control()
		}
	}
	return nil
}

// ask runs an administrative operation through any machine, and records it with its result. Under
// faults it may fail.
func (n *nemesis) ask(kind, what string, do func(ctx context.Context, to admin) error) error {
	to := n.admin()
	if to == nil {
		return errNoneRuns
	}
	ctx, cancel := context.WithTimeout(context.Background(), askWithin)
	defer cancel()
	err := do(ctx, to)
	switch {
	case err == nil:
		n.c.fault(kind, "%s", what)
	default:
		n.c.note("%s: %s: %v", kind, what, err)
	}
	return err
}

var errNoneRuns = kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "no machine runs")

// operate is ask for commands that start an operation. It waits for the operation for a while, and
// cancels every fourth.
func (n *nemesis) operate(kind, what string, begin func(ctx context.Context, to admin) (kv.Operation, error)) (kv.Operation, bool) {
	var op kv.Operation
	err := n.ask(kind, what, func(ctx context.Context, to admin) (err error) {
		op, err = begin(ctx, to)
		return err
	})
	if err != nil {
		return op, false
	}
	if n.rng.IntN(6) == 0 {
		n.pause(time.Duration(n.rng.Int64N(int64(2 * time.Second))))
		_ = n.ask("cancel", kind+" "+what, func(ctx context.Context, to admin) error {
			_, err := to.Cancel(ctx, op.ID)
			return err
		})
	}
	return n.follow(op, n.about(10*time.Second))
}

// follow waits until an operation is over or the time has passed.
func (n *nemesis) follow(op kv.Operation, within time.Duration) (kv.Operation, bool) {
	for end := time.Now().Add(within); time.Now().Before(end); {
		if state := n.c.state(); state != nil {
			if now := state.Operation(op.ID); now != nil && now.State != string(kv.OperationRunning) {
				n.c.note("operation %d (%s %s) is %s %s", now.Id, now.Kind, now.Target, now.State, now.Error)
				op.State = kv.OperationState(now.State)
				return op, op.State == kv.OperationDone
			}
		}
		if !n.pause(250 * time.Millisecond) {
			return op, false
		}
	}
	return op, false
}

// shard returns a random known shard, nil if there is none.
func (n *nemesis) shard() *metapb.Shard {
	state := n.c.state()
	if state == nil || len(state.Shards()) == 0 {
		return nil
	}
	return state.Shards()[n.rng.IntN(len(state.Shards()))]
}

// removed reports whether a node was removed from the cluster.
func (c *Cluster) removed(id kv.NodeID) bool {
	state := c.state()
	return state != nil && state.Node(id).GetState() == metapb.NodeState_NODE_REMOVED
}
