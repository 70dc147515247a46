package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// repairPoll is how often a replica under repair checks its role and its progress, and
	// repairRetry the pause after an attempt that failed.
	repairPoll  = 50 * time.Millisecond
	repairRetry = time.Second
	// repairByMove is how long a replica that applies nothing waits for a leader of an earlier
	// release. Then it stops, and the control plane replaces it.
	repairByMove = 10 * time.Second
)

// The questions of peer.MethodRepair. All are answered without content, or refused.
const (
	askHealthy byte = iota + 1 // whether the replica has an undamaged state
	askDonor                   // whether it also leads, and has the sender as a member
	askState                   // the same, and that it sends a state at or above an index
)

// Repairable is a StateMachine that can be damaged without ending its replica (R17). Its Apply
// returns kv.CodeCorrupt at an entry that needs damaged data.
type Repairable interface {
	// Damage returns why the state has to be replaced, nil if it is whole. It must be cheap. A
	// damaged machine also installs an image at its applied index, and is whole afterwards.
	Damage() error
}

// repair is the progress of a replica's repair, and of those that it serves (R17).
type repair struct {
	r       *Replica
	fetched bool // a state was installed since the start; owned by the supervisor

	mu      sync.Mutex
	since   time.Time          // when the running repair began; zero if none runs
	sending map[kv.NodeID]bool // as a leader: the nodes that are being sent the state
}

// damage returns why the replica needs the state of another one, nil if it does not.
func (r *Replica) damage() error {
	if cause := r.standing.get().MissingState(); cause != nil {
		return cause
	}
	if m, ok := r.machine.(Repairable); ok {
		return m.Damage()
	}
	return nil
}

// resume applies the log again if the replica has halted, and no new state has restarted its Raft.
func (x *repair) resume() {
	r := x.r
	if !r.standing.get().Halted() {
		return
	}
	r.enqueue(func() {
		if r.standing.get().Halted() && r.inst.Load() != nil {
			r.restartInstance("no state has replaced the damaged one; applying the log again", func() error { return nil })
		}
	})
}

// needs reports whether a state at an index would be installed (protocols.md rule 4: old snapshots
// are refused).
func (r *Replica) needs(index uint64) bool {
	applied := r.machine.Applied().Index
	return index > applied || index == applied && r.damage() != nil
}

// Repair begins to replace the state if it is damaged. It reports whether another replica can
// be expected to serve meanwhile. The host calls it every second; call it after a read has met damage.
func (r *Replica) Repair() (relieved bool) {
	if r.failure() != nil {
		return false
	}
	if r.damage() == nil {
		r.repair.resume() // a read error may have passed
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.repair.mu.Lock()
	defer r.repair.mu.Unlock()
	if r.repair.since.IsZero() && !r.closing {
		r.repair.since = time.Now()
		r.standing.on(standing.FindCopy)
		r.wg.Go(r.repair.run)
	}
	return !r.standing.get().Hopeless()
}

// run returns when the state is whole, or the replica has stopped.
func (x *repair) run() {
	r := x.r
	cause, began := r.damage(), time.Now()
	r.log.Error("the replica's data is damaged; fetching a whole copy", "err", cause)
	for r.damage() != nil && r.failure() == nil && r.ctx.Err() == nil {
		var found bool
		_, _, led := r.leading()
		if led {
			found = x.yieldToHealthy()
		} else {
			found = x.fetchState(time.Since(began) >= repairByMove)
		}
		if found {
			r.standing.on(standing.FindCopy)
		} else if led || time.Since(began) >= repairByMove {
			r.standing.on(standing.FindNoCopy)
		}
		x.await(repairRetry, func() bool { _, _, leads := r.leading(); return leads != led })
	}
	if r.damage() == nil {
		r.log.Info("the replica's data is whole again", "took", time.Since(began))
		if hook := r.host.opts.Hooks.Repaired; hook != nil {
			hook(r.id, cause)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.since = time.Time{}
}

// await waits until the state is whole or done returns true, at most for limit.
func (x *repair) await(limit time.Duration, done func() bool) {
	for began := time.Now(); x.r.damage() != nil && time.Since(began) < limit && !done(); {
		if !task.Pause(x.r.ctx, repairPoll) {
			return
		}
	}
}

func (x *repair) ask(node kv.NodeID, question byte) error {
	r := x.r
	ctx, cancel := context.WithTimeout(r.ctx, r.host.opts.Timing.Election)
	defer cancel()
	req := binary.AppendUvarint(wire.AppendServerID([]byte{wire.Format, question}, r.id), r.machine.Applied().Index)
	_, err := peer.Call(ctx, r.host.opts.Mesh, node, peer.MethodRepair, req)
	return err
}

// yieldToHealthy hands leadership to a voter that is not damaged, and reports whether there is one.
func (x *repair) yieldToHealthy() (found bool) {
	r := x.r
	for _, m := range r.members() {
		if !m.Voter || m.ID == r.id {
			continue
		}
		if err := x.ask(m.ID.Node, askHealthy); err != nil && !peer.LacksMethod(err) {
			continue
		}
		found = true
		if r.Transfer(r.ctx, m.ID) == nil {
			break
		}
	}
	return found
}

// fetchState has the leader send its state, and reports whether it has a whole one. With impatient,
// the replica stops if it applies nothing and the leader may be of a release that cannot send it.
func (x *repair) fetchState(impatient bool) (found bool) {
	r := x.r
	var nodes []kv.NodeID
	if leader, ok := r.servingLeader(); ok {
		nodes = append(nodes, leader)
	} else if r.inst.Load() == nil && r.host.opts.Peers != nil {
		nodes = r.host.opts.Peers() // without a state, it may know no members
	}
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { errs[i] = x.ask(node, askDonor) })
	}
	wg.Wait()
	if i := slices.Index(errs, nil); i >= 0 {
		x.fetchFrom(nodes[i])
		return true
	}
	old := slices.ContainsFunc(errs, peer.LacksMethod)
	if cause := r.damage(); old && impatient && cause != nil && r.record.Kind == Durable && (r.standing.get().Halted() || r.inst.Load() == nil) {
		r.fail(replicaFailed, cause)
	}
	return old
}

// fetchFrom asks a leader for its state, and waits for it. The replica applies nothing meanwhile, or
// it would overtake that state. It still votes and stores entries.
func (x *repair) fetchFrom(leader kv.NodeID) {
	r := x.r
	r.standing.on(standing.Halt)
	if x.ask(leader, askState) == nil {
		leads := func() bool { _, _, leads := r.leading(); return leads }
		staging := func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.stage != nil
		}
		x.await(sendTimeout, func() bool { return staging() || leads() })
		for r.damage() != nil && r.ctx.Err() == nil && staging() && !leads() {
			x.await(repairPoll, leads)
		}
	}
	x.resume()
}

// handleRepair answers the questions of a damaged replica. They are addressed to a node, because
// the sender may not know the members of its shard.
func (h *Host) handleRepair(from kv.NodeID, req []byte, reply func([]byte, error)) {
	in := wire.NewReader(req)
	in.Format()
	question, asker, index := in.Byte(), in.ServerID(), in.Uvarint()
	if in.Done("question of a damaged replica") != nil || asker.Node != from || question < askHealthy || question > askState {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed message from node %s", from))
		return
	}
	r, ok := h.Replica(asker.Shard)
	if !ok || r.standing.mute() || r.damage() != nil {
		reply(nil, kv.Errorf(kv.CodeNoReplica, kv.OutcomeNotApplied, "node %s has no whole replica of shard %s", h.opts.Node, asker.Shard))
		return
	}
	inst, term, ready := r.ready()
	_, member := r.member(asker)
	switch {
	case question != askHealthy && !(ready && member):
		reply(nil, r.errNotLeader())
	case question == askState && !r.repair.sendState(inst, term, asker, index):
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "replica %s is still sending its state", r.id))
	default:
		reply([]byte{wire.Format}, nil)
	}
}

// sendState begins to send a state at or above an index, and reports false if it cannot now.
func (x *repair) sendState(inst *adapter.Instance, term uint64, to kv.ServerID, index uint64) bool {
	r := x.r
	r.mu.Lock()
	defer r.mu.Unlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	if r.closing || x.sending[to.Node] {
		return false
	}
	if x.sending == nil {
		x.sending = map[kv.NodeID]bool{}
	}
	x.sending[to.Node] = true
	r.wg.Go(func() {
		if err := x.carryState(inst, term, to, index); err != nil && r.ctx.Err() == nil {
			r.log.Warn("could not send the state to a damaged replica", "to", to.Node, "err", err)
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.sending, to.Node)
	})
	return true
}

func (x *repair) carryState(inst *adapter.Instance, term uint64, to kv.ServerID, index uint64) error {
	r := x.r
	ctx, cancel := context.WithTimeout(r.ctx, sendTimeout)
	defer cancel()
	// The receiver may have been applying entries while it asked.
	if err := r.WaitApplied(ctx, max(index, inst.CommitIndex())); err != nil {
		return err
	}
	data, err := r.snaps.openCurrent() // a kept image would be too old
	if err != nil {
		return err
	}
	defer data.Close()
	_, err = r.snaps.send(inst, to, term, data)
	return err
}

// errStateMissing marks the reasons for which Raft cannot start from the machine's state.
var errStateMissing = errors.New("its state is lost")

// awaitsState takes the outcome of starting Raft. It reports whether that failed for lack of a state
// which another node may send.
func (x *repair) awaitsState(err error) bool {
	r := x.r
	if !errors.Is(err, errStateMissing) || r.host.opts.Peers == nil {
		r.standing.on(standing.HaveState)
		return false
	}
	r.standing.note(standing.Event{Kind: standing.MissState, Err: err})
	r.Repair()
	return true
}

// problem returns the problem of a damaged replica, nil for a whole one.
func (x *repair) problem() *kv.Problem {
	cause := x.r.damage()
	if cause == nil {
		return nil
	}
	p := &kv.Problem{Code: "replica-damaged", Severity: kv.SeverityWarning, Summary: fmt.Sprintf("its data is damaged: %v", cause),
		Help: "nothing: it is being rebuilt from a whole copy. Check the node's disk"}
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.since.IsZero() {
		p.SinceMs = x.since.UnixMilli()
	}
	if x.r.standing.get().Hopeless() {
		p.Severity = kv.SeverityCritical
		p.Help = "no whole copy can be reached, so this one is kept: start the shard's other nodes. If there is none, restore a backup"
	}
	return p
}
