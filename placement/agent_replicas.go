package placement

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// assigned returns the replicas that this node has to create: those of initial shards (P4), and
// those that moves bring here. The latter have no members, because they wait for the shard's
// leader to add them.
func (a *agent) assigned(state *meta.State) []ReplicaSpec {
	var out []ReplicaSpec
	for _, h := range state.Shards() {
		mine := meta.ReplicaOf(h.Initial, uint64(a.self))
		if mine == nil || a.replicas.Known(kv.ServerID{Node: a.self, Shard: kv.ShardID(h.Initial.Shard), Incarnation: mine.Incarnation}) {
			continue // without building a spec for each shard at each change of the state
		}
		if spec, ok := assignment(h, a.self); ok {
			out = append(out, spec)
		}
	}
	for _, m := range state.Moves() {
		h := state.Shard(kv.ShardID(m.Shard))
		if m.Add.GetNode() == uint64(a.self) && !m.Cancelled && h != nil {
			out = append(out, ReplicaSpec{
				ID:         kv.ServerID{Node: a.self, Shard: kv.ShardID(m.Shard), Incarnation: m.Add.Incarnation},
				Descriptor: proto.CloneOf(h.Current),
			})
		}
	}
	return slices.DeleteFunc(out, func(spec ReplicaSpec) bool { return a.replicas.Known(spec.ID) })
}

// createsAtOnce bounds the replicas that a node creates concurrently. A new cluster may have thousands.
const createsAtOnce = 64

// createAssigned creates the replicas that are assigned to this node, and reports whether some
// could not be created.
func (a *agent) createAssigned(ctx context.Context, state *meta.State, once *onceLog) (pending bool) {
	for batch := range slices.Chunk(a.assigned(state), createsAtOnce) {
		errs := make([]error, len(batch))
		var wg sync.WaitGroup
		for i, spec := range batch {
			create := func() {
				stepCtx, cancel := context.WithTimeout(ctx, plan.StepTimeout)
				defer cancel()
				errs[i] = a.replicas.Create(stepCtx, spec)
			}
			if len(spec.Members) > 0 {
				wg.Go(create)
			} else {
				create() // it would wait for the others anyway
			}
		}
		wg.Wait()
		if ctx.Err() != nil {
			return true
		}
		for i, spec := range batch {
			subject := "cannot create the replica of shard " + spec.ID.Shard.String()
			if errs[i] != nil {
				pending = true
				once.report(subject, errs[i].Error())
				continue
			}
			once.forget(subject)
			a.reportNow()
			a.log.Info("created a replica", "shard", uint64(spec.ID.Shard), "members", len(spec.Members))
		}
	}
	return pending
}

// destroyRemoved destroys replicas that their shards have removed, once per tick.
func (a *agent) destroyRemoved(ctx context.Context) {
	once := newOnceLog(a.log)
	for range task.Every(ctx, plan.Tick) {
		if states := a.states.Load(); states != nil && a.opts.Actions != nil {
			a.destroyStrays(ctx, *states, once)
		}
	}
}

// destroyStrays checks twice, because after a restart this node may have applied an old meta state.
// A replica that a move has just brought then looks like a stray until its shard has added it, and
// if it were destroyed, the move could never end. A move is acknowledged before its replica is
// created, so a state that includes everything acknowledged by now knows about it.
func (a *agent) destroyStrays(ctx context.Context, states []ReplicaState, once *onceLog) {
	if len(a.strays(a.machine.State(), states)) == 0 {
		return
	}
	readCtx, cancel := context.WithTimeout(ctx, plan.StepTimeout)
	err := a.meta.ReadIndex(readCtx)
	cancel()
	if err != nil {
		return // tidy runs again
	}
	state := a.machine.State()
	for _, s := range a.strays(state, states) {
		id := s.Status.ID
		stepCtx, cancel := context.WithTimeout(ctx, plan.StepTimeout)
		err := a.destroy(stepCtx, state, id)
		cancel()
		if ctx.Err() != nil {
			return
		}
		subject := "cannot destroy the replica of shard " + id.Shard.String()
		if err != nil {
			once.report(subject, err.Error())
			continue
		}
		once.forget(subject)
		a.reportNow()
		a.log.Info("destroyed a replica that its shard had removed", "replica", id.String())
	}
}

// strays returns the local replicas that look like strays by a meta state.
func (a *agent) strays(state *meta.State, states []ReplicaState) []ReplicaState {
	var out []ReplicaState
	for _, s := range states {
		if s.Status.ID.Shard != kv.MetaShard && a.stray(state, s, states) {
			out = append(out, s)
		}
	}
	return out
}

// stray reports whether the meta state suggests that a shard has removed this node's replica.
// Before anything is destroyed, the shard itself is asked (P10). A shard that the state does
// not know is not stray: it may be the child of a split not yet reported.
func (a *agent) stray(state *meta.State, s ReplicaState, local []ReplicaState) bool {
	id := s.Status.ID
	if r := state.Retired(id.Shard); r != nil {
		return replaced(state, r, local)
	}
	h := state.Shard(id.Shard)
	if h == nil || h.ConfigIndex <= s.ConfigIndex && isMember(s.Status.Members, id) {
		return false
	}
	if m := state.Move(id.Shard); m.GetAdd().GetNode() == uint64(id.Node) && m.Add.Incarnation == id.Incarnation {
		return false
	}
	if mine := meta.ReplicaOf(h.Current, uint64(id.Node)); mine.GetIncarnation() == id.Incarnation {
		return false
	}
	_, initial := assignment(h, a.self)
	return !initial
}

// replaced reports whether this node no longer needs its replica of a shard that another one has
// absorbed: that has done so on this node too, or has no replica here. After a recovery, the new shard
// does not exist at first, and then has a single replica. Until it has copies, the old replicas are the
// only ones.
func replaced(state *meta.State, r *metapb.Retired, local []ReplicaState) bool {
	for ; r != nil; r = state.Retired(kv.ShardID(r.Into)) { // the other one may be retired, too
		for _, s := range local {
			if uint64(s.Status.ID.Shard) == r.Into {
				return s.Descriptor.GetGeneration() >= r.Generation
			}
		}
		if heir := state.Shard(kv.ShardID(r.Into)); heir != nil {
			return !meta.Alone(heir.Current, state.CopiesOf(heir.Current))
		}
	}
	return false
}

func isMember(members []kv.Member, id kv.ServerID) bool {
	for _, m := range members {
		if m.ID == id {
			return true
		}
	}
	return false
}

// destroy destroys a replica after a quorum of its shard has confirmed that it is not a member, or
// if the shard no longer exists.
func (a *agent) destroy(ctx context.Context, state *meta.State, id kv.ServerID) error {
	if state.Retired(id.Shard) == nil {
		if err := a.confirmRemoved(ctx, state.Shard(id.Shard).Current, id); err != nil {
			return err
		}
	}
	return a.opts.Actions.Destroy(ctx, id)
}

// confirmRemoved asks the shard's nodes until the one that leads it answers.
func (a *agent) confirmRemoved(ctx context.Context, d *kvpb.ShardDescriptor, id kv.ServerID) error {
	last := kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "shard %s has no replica to ask", id.Shard)
	req := &metapb.ShardRequest{Action: metapb.ShardAction_SHARD_MEMBERS, Shard: uint64(id.Shard)}
	for _, r := range d.Replicas {
		if r.Node == uint64(a.self) {
			continue
		}
		askCtx, cancel := context.WithTimeout(ctx, plan.ReportEvery)
		answer, err := callAdmin(askCtx, a.peers, kv.NodeID(r.Node), &metapb.AdminRequest{Body: &metapb.AdminRequest_Shard{Shard: req}})
		cancel()
		if err != nil {
			last = kv.AsError(err)
			continue
		}
		for _, m := range answer.Members {
			if m.Node == uint64(id.Node) && m.Incarnation == id.Incarnation {
				return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "shard %s still has it", id.Shard)
			}
		}
		if len(answer.Members) > 0 {
			return nil
		}
	}
	return last
}

// catchingUp reports whether a local replica has no vote yet, or is about to be created. Reports
// are then more frequent, because a move waits for them.
func (a *agent) catchingUp() bool {
	states := a.states.Load()
	if states == nil {
		return false
	}
	for _, s := range *states {
		if s.Status.Role == kv.RoleLearner && s.Status.ID.Shard != kv.MetaShard {
			return true
		}
	}
	return false
}

// followConfig applies the settings that concern this node.
func (a *agent) followConfig(state *meta.State) {
	if a.opts.Actions != nil && state.ClusterID() != "" {
		a.opts.Actions.SnapshotRate(state.Config().SnapshotRate)
	}
}
