package raftnode

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// When a leader's process has died, its followers stand for election one after the other,
	// electionStagger and a round trip apart. Two candidates at once would split the votes, which
	// costs an election timeout. A request for a vote may take that long on machines that are busy
	// because they have just lost one. Up to electionJitter is added at random.
	electionStagger = 100 * time.Millisecond
	electionJitter  = 5 * time.Millisecond
)

// candidacy is what a replica needs to decide when it stands for election.
type candidacy struct {
	turn        atomic.Pointer[turn] // in the host's elections; nil if it has none
	refusedTerm atomic.Uint64        // of the last candidate that did not get its vote
	vacatedTerm atomic.Uint64        // the last one whose leader has stood for election again
	unparking   atomic.Bool          // see checkParked
}

// unreachable is called by the mesh when a node's process is gone. A follower of a leader on
// that node does not wait for its timeout. If the node is back already, or was never gone, the
// only cost is a short election: votes depend on the log alone.
func (h *Host) unreachable(node kv.NodeID) { h.replaceLeadersOn(node, false) }

// silent is called when no node reaches a node any more. The library takes up to three times
// Timing.Heartbeat to notice, and elects a leader only when a majority has noticed.
func (h *Host) silent(node kv.NodeID) { h.replaceLeadersOn(node, true) }

// leaderTimeout returns the known leader, if any, and the time left until the replica has heard from none for too long.
func leaderTimeout(r *Replica, inst *adapter.Instance) (kv.ServerID, time.Duration) {
	leader, _ := inst.Leader()
	heard, _ := inst.LastContact()
	switch {
	case leader == r.id:
		heard = time.Now()
	case r.readyTerm.Load() == inst.Term(), r.vacatedTerm.Load() == inst.Term():
		return leader, 0 // the leader has stepped down, and its term can have no other one
	}
	return leader, r.host.opts.Timing.Heartbeat + r.host.lateness(leader.Node) - time.Since(heard)
}

// whenSilent calls f when a leader has timed out, unless its node answers pings again or another replica leads.
// A node that receives nothing goes on sending heartbeats until its lease ends.
func whenSilent(r *Replica, inst *adapter.Instance, leader kv.ServerID, wait time.Duration, f func()) {
	r.host.later(wait, func() {
		switch now, left := leaderTimeout(r, inst); {
		case now != leader || r.inst.Load() != inst || wire.Answers(r.host.opts.Mesh, leader.Node):
		case left > 0:
			whenSilent(r, inst, leader, left, f)
		default:
			f()
		}
	})
}

// replaceLeadersOn has the replicas stand that follow a leader on a node. If the node may still run, each
// first waits until its leader is silent too.
func (h *Host) replaceLeadersOn(node kv.NodeID, mayRun bool) {
	orphans := 0
	all := h.sorted()
	for _, r := range all {
		if leader, _ := r.leader(); leader.Node == node {
			orphans++
		}
	}
	// The first in rank may have to wait for its turn, so the others wait longer, too.
	stagger := electionStagger * time.Duration(1+2*orphans/electionsMax)
	// A vote takes longer on nodes that are short of CPU time.
	stagger += min(h.lateness(0), h.opts.Timing.Election*3/4)
	candidates := 0
	for _, r := range all {
		leader, ok := r.leader()
		inst := r.inst.Load()
		if !ok || leader.Node != node || leader == r.id || inst == nil {
			continue
		}
		rank, votes := r.rank(leader)
		if !votes {
			continue
		}
		term, wait := inst.Term(), time.Duration(rank)*(stagger+r.farthestVoter(node))+rand.N(electionJitter)
		stand := func() { h.later(wait, func() { r.standEarly(leader, term) }) }
		if _, left := leaderTimeout(r, inst); mayRun && left > 0 {
			whenSilent(r, inst, leader, left, stand)
		} else {
			candidates++
			stand()
		}
	}
	if candidates == 0 {
		return
	}
	if ok, _ := h.shared.repeats.Allow(node.String(), adapter.RepeatInterval); ok {
		h.log.Info("a node is gone; its shards elect new leaders", "peer", node, "shards", candidates)
	}
}

// rank orders the voters without gone, differently for each shard, so that the
// shards of a dead node do not all go to the same one. It returns false if this replica has no vote.
func (r *Replica) rank(gone kv.ServerID) (int, bool) {
	var nodes []kv.NodeID
	for _, m := range r.members() {
		if m.Voter && m.ID != gone {
			nodes = append(nodes, m.ID.Node)
		}
	}
	slices.Sort(nodes)
	at := slices.Index(nodes, r.id.Node)
	if at < 0 {
		return 0, false
	}
	return int((uint64(at) + uint64(r.id.Shard)) % uint64(len(nodes))), true
}

// later runs f after a while, unless the host closes before.
func (h *Host) later(d time.Duration, f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closing {
		return
	}
	var t *time.Timer
	t = time.AfterFunc(d, func() {
		h.mu.Lock()
		delete(h.timers, t)
		closing := h.closing
		h.mu.Unlock()
		if !closing {
			f()
		}
	})
	h.timers[t] = struct{}{}
}

// standEarly starts an election when its turn has come, unless another leader is known or another
// candidate has stood since gone led in term; at most once in an election timeout. Of three voters,
// a candidate that this replica has refused does not count, because it cannot win.
func (r *Replica) standEarly(gone kv.ServerID, term uint64) {
	inst := r.inst.Load()
	vacant := func() bool {
		leader, ok := r.leader()
		if inst == nil || ok && leader != gone || r.standing.mute() {
			return false
		}
		now := inst.Term()
		return now == term || !ok && now == r.refusedTerm.Load() && voters(r.members()) <= 3
	}
	if !vacant() || r.host.SlowDisk() > 0 || applyHangs(r) { // then the next in rank stands
		return
	}
	now := time.Now()
	r.mu.Lock()
	recent := now.Sub(r.lastEarlyElection) < r.host.opts.Timing.Election
	if !recent {
		r.lastEarlyElection = now
	}
	r.mu.Unlock()
	if recent {
		return
	}
	select {
	case <-r.host.shared.elections.join(&r.turn, r.id.Shard):
	case <-r.ctx.Done():
	}
	if r.ctx.Err() == nil && vacant() {
		r.log.Debug("the leader is gone; standing for election", "leader", gone.Node)
		inst.TimeoutNow()
	} else if inst.Role() == kv.RoleFollower {
		r.host.shared.elections.leave(&r.turn)
	}
}

// couldWinWith reports whether a replica may stand, and needs only the vote of one other.
func couldWinWith(r *Replica, other kv.ServerID) bool {
	own, _ := r.member(r.id)
	theirs, _ := r.member(other)
	return own.Voter && theirs.Voter && voters(r.members()) <= 3 && r.standing.get().MayCampaign() == standing.Allowed
}

// refusedPreVote has a replica stand in place of a candidate with an older log. It must not block.
func refusedPreVote(r *Replica, inst *adapter.Instance, gone kv.ServerID, term uint64, b wire.Ballot) {
	r.host.later(0, func() { r.standEarly(gone, term) })
	if next := term + 1; b.Term > next { // the candidate has probably used its vote of that term
		r.host.later(electionStagger, func() { inst.StandAgain(next) })
	}
}

// refusedVote saves an election timeout when two of three voters are left, and this one has refused the other. Either
// its log is newer, or both have stood at once. It must not block.
func refusedVote(r *Replica, inst *adapter.Instance, candidate kv.ServerID, b wire.Ballot, leaderSilent bool) {
	r.refusedTerm.Store(b.Term)
	if inst.Term() != b.Term || !couldWinWith(r, candidate) {
		return
	}
	thirdGone := b.Transfer && leaderSilent
	trip := r.farthestVoter(0)
	if !wire.Within(r.host.opts.Mesh, candidate.Node, trip+nearby) { // not measured yet, as after a start
		trip = max(trip, peer.RoundTripMax)
	}
	switch {
	case inst.Role() == kv.RoleFollower && thirdGone:
		r.host.later(0, func() { r.standEarly(kv.ServerID{}, b.Term) })
	case cmp.Or(cmp.Compare(inst.LastIndex(), b.LastIndex), cmp.Compare(r.id.Node, candidate.Node)) < 0:
		// The other one stands again.
	case thirdGone:
		inst.StandAgain(b.Term)
	case trip >= nearby: // distant candidates often stand at once. The third voter may still decide
		r.host.later(trip+electionStagger, func() { inst.StandAgain(b.Term) })
	}
}

// Stand has the replica start an election at once, as if its leader's process had
// died: it asks for votes even where a leader is known. Nothing can be lost by it. A
// replica without a configuration does not stand (R3).
func (r *Replica) Stand() {
	if inst := r.inst.Load(); inst != nil && !r.standing.mute() && len(r.members()) > 0 {
		inst.TimeoutNow()
	}
}

// standRetryMin and standRetryMax bound the pause before a replica of a new shard checks again
// whether a majority runs. Writes to the shard wait meanwhile. The pause grows only after
// standEager, within which the others are nearly always created.
const (
	standRetryMin = 2 * time.Millisecond
	standRetryMax = 20 * time.Millisecond
	standEager    = 200 * time.Millisecond
)

// StandUntilLed makes a new shard elect this replica without waiting for an election timeout.
// The other replicas may be created a little later, so it waits until a majority runs, and
// stands. It returns when any leader is known.
func (r *Replica) StandUntilLed(ctx context.Context) error {
	backoff := task.Backoff{First: standRetryMin, Max: standRetryMax}
	began, pause := time.Now(), backoff.Next()
	for {
		if _, led := r.leader(); led {
			return nil
		}
		// A candidate waits for votes already.
		if inst := r.inst.Load(); inst != nil && inst.Role() == kv.RoleFollower && r.majorityRuns(ctx, r.members(), voters(r.members())) {
			r.Stand()
		}
		select {
		case <-time.After(pause):
		case <-r.ctx.Done():
			return r.errStopped()
		case <-ctx.Done():
			return r.errWaited(ctx, "stand for election")
		}
		if time.Since(began) > standEager {
			pause = backoff.Next()
		}
	}
}

// majorityRuns asks the voters among members whether they run, and reports whether those that do are a
// majority of so many voters. It returns as soon as that is known.
func (r *Replica) majorityRuns(ctx context.Context, members []kv.Member, of int) bool {
	answers := make(chan bool, len(members))
	need, asked := of/2+1, 0
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.ID == r.id:
			need--
		default:
			asked++
			r.host.prober.ask(m.ID, func(a probeResult) { answers <- a.known })
		}
	}
	for ; need > 0 && asked > 0; asked-- {
		select {
		case runs := <-answers:
			if runs {
				need--
			}
		case <-ctx.Done():
			return false
		}
	}
	return need <= 0 && len(members) > 0
}
