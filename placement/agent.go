package placement

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/lag"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// agent is a node's side of the control plane.
type agent struct {
	opts     Options
	self     kv.NodeID
	machine  *meta.Machine
	identity Identity
	meta     Meta
	replicas Replicas
	peers    Peers
	tracker  *tracker
	workers  *workers
	now      func() time.Time
	started  time.Time
	log      *slog.Logger
	rates    *rates
	nudged   chan struct{} // one slot: report soon
	// control serves the requests of operators on the meta leader.
	control func(context.Context, *metapb.ControlRequest) (*metapb.ControlAnswer, error)
	states  atomic.Pointer[[]ReplicaState] // as last reported

	nonMembers
	once *onceLog // of enter, then of speak
	registration
	relay relay // of speak
}

// registration is owned by enter, then by speak.
type registration struct {
	// registered reports whether the leader has recorded this node as it is now. It is false
	// after each start, because the node may have a new address that the replayed state lacks.
	registered bool
	// hint is the last known leader of the meta shard. A node that is not in its configuration
	// yet hears nothing from the leader itself.
	hint kv.NodeID
}

// nonMembers are the nodes that have come to this one without being members of its cluster.
type nonMembers struct {
	introductions recentProbers
	callers       foreignDialers
}

// follow keeps what this node hosts in step with the meta state: it learns
// addresses and creates the replicas that are assigned to it.
func (a *agent) follow(ctx context.Context) {
	once := newOnceLog(a.log)
	ticker := time.NewTicker(plan.Tick)
	defer ticker.Stop()
	var learned *meta.State
	for {
		changed := a.machine.Changed()
		state := a.machine.State()
		if state != learned {
			a.learnState(state)
			if learned == nil || learned.Config() != state.Config() {
				a.followConfig(state)
			}
			learned = state
		}
		pending := a.createAssigned(ctx, state, once)
		if err := a.learnLevel(state); err != nil {
			once.report("cannot store the cluster's level", err.Error())
			pending = true
		}
		var retry <-chan time.Time
		if pending {
			retry = ticker.C
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-retry:
		}
	}
}

func (a *agent) learnState(state *meta.State) {
	addresses := map[kv.NodeID]string{}
	for _, n := range state.Members() {
		if kv.NodeID(n.Id) != a.self {
			addresses[kv.NodeID(n.Id)] = n.PeerAddress
		}
	}
	a.opts.LearnAddresses(addresses)
}

// assignment returns the replica that node has to hold of an initial shard (P4). Apart from the
// replica's id it is the same on every node, so all initial members start with the same
// configuration.
func assignment(h *metapb.Shard, node kv.NodeID) (ReplicaSpec, bool) {
	mine := meta.ReplicaOf(h.Initial, uint64(node))
	still := meta.ReplicaOf(h.Current, uint64(node))
	if mine == nil || still == nil || mine.Incarnation != still.Incarnation {
		return ReplicaSpec{}, false
	}
	shard := kv.ShardID(h.Initial.Shard)
	spec := ReplicaSpec{
		ID:         kv.ServerID{Node: node, Shard: shard, Incarnation: mine.Incarnation},
		Descriptor: proto.CloneOf(h.Initial),
	}
	for _, r := range h.Initial.Replicas {
		id := kv.ServerID{Node: kv.NodeID(r.Node), Shard: shard, Incarnation: r.Incarnation}
		spec.Members = append(spec.Members, kv.Member{ID: id, Voter: r.Role == kvpb.ReplicaRole_ROLE_VOTER})
	}
	return spec, true
}

// reportLoop registers with the meta leader and reports to it, once per
// plan.ReportEvery. It returns only with a fatal error or the context's.
func (a *agent) reportLoop(ctx context.Context) error {
	timer := time.NewTimer(plan.ReportEvery)
	defer timer.Stop()
	for {
		if err := a.registerAndReport(ctx); err != nil {
			return err
		}
		wait := plan.ReportEvery
		if a.catchingUp() || a.freezing() {
			wait /= 4
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		case <-a.nudged:
			// Changes made just now take a moment to show.
			if !task.Pause(ctx, nudgeRest) {
				return ctx.Err()
			}
		}
	}
}

// nudgeRest is also the minimum interval between reports.
const nudgeRest = 20 * time.Millisecond

func (a *agent) registerAndReport(ctx context.Context) error {
	if recorded := a.machine.State().Node(a.self); recorded != nil && recorded.PeerAddress != a.opts.Self.PeerAddress {
		a.registered = false // a copy of this node has registered, before it was refused
	}
	if !a.registered {
		regCtx, cancel := context.WithTimeout(ctx, joinTimeout)
		_, err := a.register(regCtx, a.identity.ClusterID())
		cancel()
		var fatal *fatalError
		switch {
		case errors.As(err, &fatal):
			return fatal
		case err != nil:
			a.once.report("not registered with the meta leader yet", err.Error())
		default:
			a.registered = true
		}
	}
	if err := a.report(ctx); err != nil && ctx.Err() == nil {
		a.once.report("cannot report to the meta leader", err.Error())
	} else {
		a.once.forget("cannot report to the meta leader")
	}
	return nil
}

// report returns this node's report to the meta leader.
func (a *agent) report(ctx context.Context) error {
	states := a.replicas.States()
	a.rates.take(states, a.now())
	a.states.Store(&states)
	report := a.reportOf(states)
	if a.opts.Hooks.OnReport != nil {
		a.opts.Hooks.OnReport(report)
	}
	if a.meta.IsLeader() {
		a.tracker.setLeading(true, a.now())
		a.tracker.take(report, a.now())
		return nil
	}
	leader := cmp.Or(a.meta.Leader(), a.hint)
	passedOn := a.relay.through() != 0 && a.reportThrough(ctx, report, leader)
	if leader == 0 || leader == a.self {
		if passedOn || a.reportThrough(ctx, report, leader) {
			return nil
		}
		a.registered = false // registering again finds the leader
		return errors.New("this node knows no leader of the meta shard")
	}
	report.Via = 0
	answer, err := sendReport(ctx, a.peers, leader, report, plan.ReportEvery)
	if err != nil {
		if passedOn || a.reportThrough(ctx, report, leader) {
			return nil
		}
		a.hint = 0
		return err
	}
	a.relay.node.Store(0)
	a.hint = kv.NodeID(answer.Leader)
	if !answer.Accepted && a.hint == leader {
		a.registered = false // it leads, and does not know this node
	}
	return nil
}

// ownReport returns the report of this node and its replicas.
func (a *agent) ownReport() *metapb.NodeReport { return a.reportOf(a.replicas.States()) }

func (a *agent) reportOf(states []ReplicaState) *metapb.NodeReport {
	out := &metapb.NodeReport{Node: uint64(a.self), ClockMs: a.now().UnixMilli(), EntryFormat: kv.EntryFormat}
	if a.opts.Ailments != nil {
		broken, slow := a.opts.Ailments()
		out.SlowDiskMs = slow.Milliseconds()
		for _, node := range broken {
			out.BrokenLinks = append(out.BrokenLinks, uint64(node))
		}
	}
	if a.opts.Disk != nil {
		out.DiskBytes, out.DiskFreeBytes = a.opts.Disk()
	}
	if a.opts.DiskUse != nil {
		out.Disk = diskReportOf(a.opts.DiskUse())
	}
	if a.opts.Condition != nil {
		condition := a.opts.Condition()
		out.RestartingMs = condition.Restarting.Milliseconds()
		for _, p := range condition.Problems {
			out.Problems = append(out.Problems, replicaProblem(&p))
		}
	}
	if p := a.foreignDialersProblem(); p != nil {
		out.Problems = append(out.Problems, p)
	}
	for _, s := range states {
		st := s.Status
		r := &metapb.ReplicaReport{
			Shard: uint64(st.ID.Shard), Incarnation: st.ID.Incarnation, Role: string(st.Role), Term: st.Term,
			Leader: uint64(st.Leader), LeaderReady: st.LeaderReady, CommitIndex: st.CommitIndex, AppliedIndex: st.AppliedIndex,
			Failure: st.Failure, Bytes: s.Bytes, Keys: s.Keys,
			FrozenIndex: s.FrozenIndex, FrozenInto: uint64(s.FrozenInto), Generation: s.Descriptor.GetGeneration(),
			Problem: replicaProblem(st.Problem), Received: st.Received,
		}
		if st.Leader == 0 {
			r.LastTerm, r.LastIndex, r.AppliedMs = st.LastTerm, st.LastIndex, s.AppliedMs
		}
		if a.machine.State().Level() >= kv.Level5 {
			r.Followers = lag.Report(st)
		}
		r.Reads, r.Writes = a.rates.of(st.ID)
		if st.LeaderReady && st.ID.Shard != kv.MetaShard {
			r.Leads = descriptorReport(s)
		}
		out.Replicas = append(out.Replicas, r)
	}
	sortReplicas(out)
	return out
}

// descriptorReport describes a shard that this node leads: the range from its machine, the
// replicas from its Raft configuration. It returns nil if either is not known.
func descriptorReport(s ReplicaState) *metapb.DescriptorReport {
	if s.Descriptor == nil || len(s.Status.Members) == 0 || s.ConfigIndex == 0 {
		return nil
	}
	d := &kvpb.ShardDescriptor{
		Shard: s.Descriptor.Shard, Generation: s.Descriptor.Generation, Start: s.Descriptor.Start, End: s.Descriptor.End,
		Replicas: kv.DescribeMembers(s.Status.Members), Keyspace: s.Descriptor.Keyspace,
	}
	return &metapb.DescriptorReport{Shard: d, ConfigIndex: s.ConfigIndex}
}

// onReport accepts a report if this node leads the meta shard, and otherwise returns the
// leader.
func (a *agent) onReport(from kv.NodeID, req []byte, reply func([]byte, error)) {
	report := &metapb.NodeReport{}
	if err := proto.Unmarshal(req, report); err != nil || report.Node != uint64(from) && report.Via != uint64(from) {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a report of node %s", from))
		return
	}
	if report.Via == uint64(a.self) {
		if !a.meta.IsLeader() {
			a.relayReport(report, reply)
			return
		}
		report.Via = 0 // it has found the leader
	}
	answer := &metapb.ReportAnswer{Leader: uint64(a.meta.Leader())}
	if a.meta.IsLeader() {
		answer.Leader = uint64(a.self)
		n := a.machine.State().Node(kv.NodeID(report.Node))
		if n != nil && n.State != metapb.NodeState_NODE_REMOVED {
			a.tracker.setLeading(true, a.now())
			a.tracker.take(report, a.now())
			answer.Accepted = true
		}
	}
	reply(proto.Marshal(answer))
}

// onAdmin serves a request of the control plane on another node.
func (a *agent) onAdmin(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	var in metapb.AdminRequest
	if err := proto.Unmarshal(req, &in); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not an admin request: %w", err))
		return
	}
	timeout := plan.StepTimeout
	if do := in.GetShard().GetAction(); do == metapb.ShardAction_SHARD_SPLIT || do == metapb.ShardAction_SHARD_RECOVER {
		timeout = plan.LongTimeout + plan.ReadTime(stateOf(a.replicas, kv.ShardID(in.GetShard().Shard)).Bytes)
	}
	a.workers.serve(timeout, reply, func(ctx context.Context) ([]byte, error) {
		answer := &metapb.AdminAnswer{}
		var err error
		if in.PassOn && !a.meta.IsLeader() {
			if a.relay.through() != 0 { // else requests could go round in circles
				return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s does not reach the meta leader either", a.self)
			}
			if answer, err = a.askLeader(ctx, &in); err != nil {
				return nil, err
			}
			return proto.Marshal(answer)
		}
		switch body := in.Body.(type) {
		case *metapb.AdminRequest_Summary:
			answer.Summary, err = a.summary()
		case *metapb.AdminRequest_Transfer:
			err = a.replicas.Transfer(ctx, kv.ShardID(body.Transfer.GetShard()), kv.NodeID(body.Transfer.GetTo()))
			a.reportNow()
		case *metapb.AdminRequest_Shard:
			answer, err = doShard(ctx, a.opts.Actions, a.replicas, body.Shard)
			a.reportNow()
		case *metapb.AdminRequest_Control:
			answer.Control, err = a.control(ctx, body.Control)
		default:
			err = kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "an admin request that this release does not know")
		}
		if err != nil {
			return nil, err
		}
		return proto.Marshal(answer)
	})
}

// reportNow makes this node report at once instead of at its next turn.
func (a *agent) reportNow() {
	select {
	case a.nudged <- struct{}{}:
	default:
	}
}

// summary returns the reports that this node holds as the meta leader.
func (a *agent) summary() (*metapb.Summary, error) {
	health, _, ok := a.tracker.view(a.machine.State(), a.now())
	if !ok || !a.meta.IsLeader() {
		return nil, &kv.Error{Code: kv.CodeNotLeader, Shard: kv.MetaShard, Leader: a.meta.Leader()}
	}
	out := &metapb.Summary{}
	for node, h := range health {
		n := &metapb.NodeHealth{Node: uint64(node), Alive: h.Liveness != plan.Dead, Report: h.Report}
		if !h.LastSeen.IsZero() {
			n.LastSeenMs = h.LastSeen.UnixMilli()
		}
		out.Nodes = append(out.Nodes, n)
	}
	slices.SortFunc(out.Nodes, func(a, b *metapb.NodeHealth) int { return cmp.Compare(a.Node, b.Node) })
	return out, nil
}

// replicaProblem is what a node reports of a replica's own problem; nil for none.
func replicaProblem(p *kv.Problem) *metapb.Problem {
	if p == nil {
		return nil
	}
	return &metapb.Problem{Code: p.Code, Severity: string(p.Severity), Summary: p.Summary, Help: p.Help, Command: p.Command,
		Node: uint64(p.Node), Shard: uint64(p.Shard), SinceMs: p.SinceMs}
}
