package raftnode

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// stalled is called when a write to the log has passed its deadline, and when it has returned
// after all. In between, the replica is mute (R13): the library's heartbeats do not depend on
// the disk, so otherwise the others would follow a leader that can store nothing, for ever.
func (r *Replica) stalled(begin bool) {
	if hook := r.host.opts.Hooks.Stalled; hook != nil {
		hook(r.id, begin)
	}
	if !begin {
		r.log.Warn("a write to the Raft log has returned after its deadline")
		r.unsuspend()
		return
	}
	r.log.Warn("a write to the Raft log has passed its deadline; giving up leadership until it returns",
		"deadline", r.host.opts.Timing.WriteDeadline)
	r.suspend()
}

// suspend makes the replica mute, and hands its requests and its leadership on, until unsuspend.
func (r *Replica) suspend() {
	r.standing.on(standing.Stall)
	r.endWaitingRequests()
	r.askFollowerToStand()
}

func (r *Replica) unsuspend() { r.standing.on(standing.Resume) }

// askFollowerToStand asks the voter that has confirmed the most entries to start an election.
// If it cannot win, the others' timeouts elect one that can.
func (r *Replica) askFollowerToStand() {
	inst := r.inst.Load()
	if inst == nil {
		return
	}
	if _, leads := inst.Leading(); !leads {
		return
	}
	others := slices.DeleteFunc(slices.Clone(r.members()), func(m kv.Member) bool { return !m.Voter || m.ID == r.id })
	if len(others) == 0 {
		return
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	to := r.followers.furthest(others)
	req := wire.Envelope{From: r.id, To: to}.Append(nil)
	r.host.opts.Mesh.Send(to.Node, peer.MethodTimeoutNow, req, time.Now().Add(r.host.opts.Timing.Election),
		func([]byte, error) {}) // best effort
}

// restart stops and starts Raft, for states from which the library does not recover by itself.
func (r *Replica) restart(why string) {
	r.enqueue(func() { r.restartInstance(why, func() error { return nil }) })
}

// restartInstance is restart for the supervisor. It calls between while Raft is stopped.
func (r *Replica) restartInstance(why string, between func() error) {
	r.log.Warn("restarting this replica's Raft", "why", why)
	err := r.stopInstance(restartStopTimeout)
	if err == nil {
		err = between()
	}
	if err != nil {
		r.fail(replicaFailed, err)
		return
	}
	r.runInstance()
}
