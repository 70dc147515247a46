package selfcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	storeDir = "store"
	// asidePrefix begins the name of a database that could not be opened. It is kept until every
	// replica has been rebuilt.
	asidePrefix = "store.damaged-"
	// damagedMarker, in storeDir, makes the next start put the database aside.
	damagedMarker = "DAMAGED"

	// stuckPatience is how long a node waits for read errors to pass before it gives its database up.
	stuckPatience = 2 * time.Minute

	repairEvery = time.Second
	// repairReported is how long a repair stays among the problems.
	repairReported = time.Hour
)

// ErrRebuild ends a run of the node so that the next one replaces its database.
var ErrRebuild = errors.New("the database is damaged, and is rebuilt from the other nodes at the next start")

// repairer removes damage from the database, and remembers repairs (protocols.md rule 25: damaged
// states are replaced in place).
type repairer struct {
	node *Monitor
	// turn is held during a step; one slot.
	turn chan struct{}
	// lastSuccess is when a step last ended without an error; guarded by turn.
	lastSuccess time.Time

	mu       sync.Mutex
	repairs  int
	repaired time.Time           // the latest
	cause    error               // of the latest
	stuck    error               // why damage cannot be removed; nil if nothing is known to be stuck
	split    map[kv.ShardID]bool // shards whose replicas differed without a majority at their last comparison
}

// run repairs damage until ctx ends.
func (rp *repairer) run(ctx context.Context) {
	for aside := true; task.Pause(ctx, repairEvery); {
		rp.step()
		aside = aside && rp.node.removeAside()
	}
}

// step marks the replicas that known damage touches, begins their repair, and returns that damage.
func (rp *repairer) step() []engine.Damage {
	rp.turn <- struct{}{}
	defer func() { <-rp.turn }()
	n := rp.node
	found, err := n.Store.Mend()
	if len(found) > 0 {
		for _, r := range n.Host.Replicas() {
			r.Repair()
		}
	}
	if err == nil || rp.lastSuccess.IsZero() {
		rp.lastSuccess = time.Now()
	}
	lasting := !reread.MayPass(err) || time.Since(rp.lastSuccess) >= stuckPatience
	if (errors.Is(err, store.ErrBeyondRepair) || errors.Is(err, engine.ErrCorrupt)) && lasting && rp.mayRebuild() {
		path := n.FS.PathJoin(n.Dir, storeDir, damagedMarker)
		if engine.WriteFileSynced(n.FS, path, []byte(err.Error()+"\n")) == nil {
			n.Fail(fmt.Errorf("%w: %w", ErrRebuild, err))
		}
	}
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if err != nil && rp.stuck == nil {
		n.Log.Warn("cannot remove damage from the database; trying again", "err", err)
	}
	rp.stuck = err
	return found
}

// mayRebuild reports whether every shard of this node has a leader elsewhere, or can have one.
func (rp *repairer) mayRebuild() bool {
	return !rp.node.holdsOnlyCopy() && !slices.ContainsFunc(rp.node.Host.Replicas(), func(r *raftnode.Replica) bool {
		s := r.Status()
		return s.Leader == 0 || s.Problem != nil && s.Problem.Severity == kv.SeverityCritical
	})
}

// note records a repair.
func (rp *repairer) note(cause error) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if time.Since(rp.repaired) > repairReported {
		rp.repairs = 0
	}
	rp.repairs++
	rp.repaired, rp.cause = time.Now(), cause
}

// problem returns that damage is stuck or was repaired lately, otherwise nil.
func (rp *repairer) problem() *kv.Problem {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	switch {
	case rp.stuck != nil:
		return &kv.Problem{Code: "disk-damaged", Severity: kv.SeverityWarning,
			Summary: "damage cannot be removed from its database yet: " + engine.Brief(rp.stuck).Error(), Help: "check the node's disk, and start the nodes that are down"}
	case rp.repairs > 0 && time.Since(rp.repaired) <= repairReported:
		return &kv.Problem{Code: "disk-damaged", Severity: kv.SeverityInfo, SinceMs: rp.repaired.UnixMilli(),
			Summary: fmt.Sprintf("damaged replicas were repaired (%d); the latest damage: %v", rp.repairs, rp.cause),
			Help:    "check the node's disk, and replace it if this happens again", Command: "quorate check"}
	}
	return nil
}

// noteSplit records whether the replicas of a shard differ so that none can be called the damaged one.
func (rp *repairer) noteSplit(shard kv.ShardID, split bool) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if rp.split == nil {
		rp.split = map[kv.ShardID]bool{}
	}
	if delete(rp.split, shard); split {
		rp.split[shard] = true
	}
}

// splitProblem returns the problem of such shards, nil if there are none.
func (rp *repairer) splitProblem() *kv.Problem {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if len(rp.split) == 0 {
		return nil
	}
	shards := slices.Sorted(maps.Keys(rp.split))
	return &kv.Problem{Code: "replicas-differ", Severity: kv.SeverityCritical, Shard: shards[0], Command: "quorate check",
		Summary: fmt.Sprintf("its check found replicas that differ, and no majority that agrees, in shards %v", shards),
		Help:    "start the nodes that are down, and check again; if there is still no majority, restore a backup"}
}
