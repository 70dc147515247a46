package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// readsWaitingMax bounds the reads that wait for a round at one replica.
	readsWaitingMax = 16384
	// readRetry is the pause after a round that no majority answered.
	readRetry = 10 * time.Millisecond
	// learnRetryMin and learnRetryMax bound the pauses of learnCommit.
	learnRetryMin = time.Millisecond
	learnRetryMax = 64 * time.Millisecond
)

// reader confirms read indexes (R7), in rounds: what arrives during a round waits
// for the next one, which serves all of it. On a leader a round asks the voters for
// their terms; elsewhere it asks the leader for an index.
type reader struct {
	r *Replica

	mu      sync.Mutex
	stopped bool
	current *readRound // nil: none is under way
	next    *readRound // collects reads; nil: none wait
}

// readWait is one read that waits. Remote ones came from a follower, and are not
// passed on a second time.
type readWait struct {
	remote bool
	done   func(readAnswer, error)
}

// readAnswer is a confirmed index. If led, this replica confirmed it as the leader
// of term.
type readAnswer struct {
	index, term uint64
	led         bool
	asked       time.Time // when this replica began to ask for it
}

// readRound is one round.
type readRound struct {
	waits []readWait // fixed once the round is current
	start time.Time
	asked kv.ServerID // the leader that is asked; zero where this replica leads
	term  uint64
	index uint64

	mu          sync.Mutex
	ended       bool
	votes       int // voters that are still at term, this one included
	need        int
	outstanding int
}

// ReadIndex returns when the machine of this replica has applied everything that
// was acknowledged before the call, so that a read of it is linearizable. It works
// on every replica, and waits for a leader until ctx ends.
func (r *Replica) ReadIndex(ctx context.Context) error {
	for {
		if r.ctx.Err() != nil {
			return readError(r.errStopped())
		}
		r.host.shared.elections.hurry(&r.turn)
		sidelined := r.sideline.next()
		if err := r.refusal(r.standing.get().MayRead(facts{r})); err != nil {
			return readError(err)
		}
		err := r.reader.readOnce(ctx, sidelined)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return readError(r.errWaited(ctx, "read index"))
		}
		var e *kv.Error
		if !errors.As(err, &e) || !e.Retryable() || e.Code == kv.CodeOverloaded || sidelined.Err() != nil {
			return readError(err)
		}
		select {
		case <-time.After(readRetry):
		case <-ctx.Done():
		}
		timing.From(ctx).Lap(timing.Leader)
	}
}

// readError is an error without an outcome: a read has none.
func readError(err error) error {
	e := *kv.AsError(err)
	e.Outcome = kv.OutcomeNone
	return &e
}

func (q *reader) readOnce(ctx, sidelined context.Context) error {
	r := q.r
	type result struct {
		answer readAnswer
		err    error
	}
	ch := make(chan result, 1)
	t, phase := timing.From(ctx), timing.Confirm
	if _, known := r.leader(); !known {
		phase = timing.Leader
	}
	q.join(readWait{done: func(a readAnswer, err error) { ch <- result{a, err} }})
	var got result
	select {
	case got = <-ch:
		if got.err != nil {
			phase = timing.Leader
		}
	case <-sidelined.Done():
		got.err = r.errNotLeader()
	case <-ctx.Done():
		got.err = ctx.Err()
	}
	if t.Lap(phase); got.err != nil {
		return got.err
	}
	if t != nil && r.machine.Applied().Index < got.answer.index {
		defer t.Lap(timing.Apply)
	}
	if err := q.awaitIndex(ctx, sidelined, got.answer.index); err != nil {
		return err
	}
	if _, term, leads := r.leading(); got.answer.led && (!leads || term != got.answer.term) {
		return r.errNotLeader()
	}
	r.fresh.note(got.answer)
	return nil
}

// join adds a read to the next round. done is called exactly once, maybe before
// join returns, and must not block.
func (q *reader) join(w readWait) {
	q.mu.Lock()
	if q.next == nil {
		q.next = &readRound{}
	}
	refused := q.stopped || len(q.next.waits) >= readsWaitingMax
	if !refused {
		q.next.waits = append(q.next.waits, w)
	}
	stopped := q.stopped
	q.mu.Unlock()
	switch {
	case stopped:
		w.done(readAnswer{}, q.r.errStopped())
	case refused:
		w.done(readAnswer{}, withShard(q.r.id, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNone, "replica %s: too many reads wait", q.r.id)))
	default:
		q.kick()
	}
}

// kick starts the next round if possible. Callers: a read that joins, the end of a round, a
// change of leadership.
func (q *reader) kick() {
	plantRead(q)
	inst, term, leads := q.r.leading()
	_, _, ready := q.r.ready()
	leader, known := q.r.leader()
	broken := q.r.failure() != nil
	start := broken || leads && ready || !leads && known && leader != q.r.id
	q.mu.Lock()
	round := q.next
	if q.current != nil || round == nil || len(round.waits) == 0 || !start {
		q.mu.Unlock()
		return
	}
	q.current, q.next = round, nil
	round.start = time.Now()
	var refused []readWait
	if !leads {
		round.asked = leader
		refused = round.dropRemote()
	}
	q.mu.Unlock()
	for _, w := range refused {
		w.done(readAnswer{}, q.r.errNotLeader())
	}
	switch {
	case broken:
		q.end(round, readAnswer{}, q.r.errStopped())
	case leads:
		q.askVoters(round, inst, term)
	default:
		q.askLeader(round, leader)
	}
}

// dropRemote takes out the reads that must not be passed on.
func (round *readRound) dropRemote() (remote []readWait) {
	local := round.waits[:0]
	for _, w := range round.waits {
		if w.remote {
			remote = append(remote, w)
		} else {
			local = append(local, w)
		}
	}
	round.waits = local
	return remote
}

// leaderChanged abandons a round that asks a former leader, whose answer might take until the
// deadline.
func (q *reader) leaderChanged() {
	leader, _ := q.r.leader()
	q.mu.Lock()
	round := q.current
	moot := round != nil && round.asked != (kv.ServerID{}) && round.asked != leader
	q.mu.Unlock()
	if moot {
		q.end(round, readAnswer{}, q.r.errNotLeader())
	}
	q.kick()
}

// end finishes a round, once, and starts the next.
func (q *reader) end(round *readRound, answer readAnswer, err error) {
	round.mu.Lock()
	ended := round.ended
	round.ended = true
	round.mu.Unlock()
	if ended {
		return
	}
	q.mu.Lock()
	q.current = nil
	q.mu.Unlock()
	if hook := q.r.host.opts.Hooks.ReadRound; hook != nil {
		hook(q.r.id, len(round.waits), time.Since(round.start), err == nil)
	}
	answer.asked = round.start
	for _, w := range round.waits {
		w.done(answer, err)
	}
	q.kick()
}

// stop fails waiting and later reads.
func (q *reader) stop() {
	q.mu.Lock()
	q.stopped = true
	round := q.next
	q.next = nil
	q.mu.Unlock()
	if round == nil {
		return
	}
	for _, w := range round.waits {
		w.done(readAnswer{}, q.r.errStopped())
	}
}

// askVoters confirms the commit index. The order of the steps is what makes it
// linearizable: the entry of this term is applied (ready), then the commit index is
// taken, and only then the voters are asked.
func (q *reader) askVoters(round *readRound, inst *adapter.Instance, term uint64) {
	round.term, round.index = term, inst.DurableCommitIndex()
	var others []kv.ServerID
	voters := 0
	for _, m := range q.r.members() {
		switch {
		case !m.Voter:
		case m.ID == q.r.id:
			voters++
			round.votes++
		default:
			voters++
			others = append(others, m.ID)
		}
	}
	round.need = voters/2 + 1
	round.outstanding = len(others)
	if len(others) == 0 || round.votes >= round.need {
		q.tally(round, probeResult{}, 0)
		return
	}
	for _, id := range others {
		q.r.host.prober.ask(id, func(a probeResult) { q.tally(round, a, 1) })
	}
}

// tally counts so many answers, and ends the round when it is decided.
func (q *reader) tally(round *readRound, a probeResult, answers int) {
	round.mu.Lock()
	round.outstanding -= answers
	if a.known && a.term == round.term {
		round.votes++
	}
	won := round.votes >= round.need
	deposed := a.known && a.term > round.term
	undecided := round.ended || !won && !deposed && round.outstanding > 0
	round.mu.Unlock()
	if undecided {
		return
	}
	_, term, leads := q.r.leading()
	switch {
	case !leads || term != round.term || !won && deposed:
		q.end(round, readAnswer{}, q.r.errNotLeader())
	case won:
		q.end(round, readAnswer{index: round.index, term: round.term, led: true}, nil)
	default:
		q.end(round, readAnswer{}, withShard(q.r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone,
			"replica %s: no majority of voters confirms that it leads", q.r.id)))
	}
}

// askLeader asks the leader for an index that it has confirmed after this. The question contains
// this replica's term, which counts as its confirmation.
func (q *reader) askLeader(round *readRound, leader kv.ServerID) {
	if len(round.waits) == 0 {
		q.end(round, readAnswer{}, nil)
		return
	}
	if err := q.r.mayTalkTo(leader.Node); err != nil {
		q.end(round, readAnswer{}, err)
		return
	}
	req := binary.AppendUvarint(wire.Envelope{From: q.r.id, To: leader}.Append(nil), q.r.host.probeOf(q.r.id).term)
	// The leader may have to finish a round with its voters, and begin another.
	deadline := time.Now().Add(q.r.host.prober.timeout + wire.Allowance(q.r.host.opts.Mesh, leader.Node) + 2*q.r.farthestVoter(0))
	q.r.host.opts.Mesh.Send(leader.Node, peer.MethodReadIndex, req, deadline, func(resp []byte, err error) {
		if err != nil {
			q.end(round, readAnswer{}, err)
			return
		}
		in := wire.NewReader(resp)
		in.Format()
		answer := readAnswer{index: in.Uvarint(), term: in.Uvarint()}
		if !in.Failed {
			q.r.reader.learnCommit(leader, answer, learnRetryMin)
		}
		q.end(round, answer, in.Done("read index"))
	})
}

// learnCommit passes on to Raft what the leader's next message would say: that index is
// committed. Otherwise a read of a quiet shard would wait for that message. The leader could
// have sent it: it is ready, so the entry at its commit index belongs to its own term (R6).
// Raft checks that its log has that entry. If the entry is still on its way, learnCommit looks again
// after a while, and then after twice as long.
func (q *reader) learnCommit(leader kv.ServerID, a readAnswer, again time.Duration) {
	r := q.r
	inst := r.inst.Load()
	if inst == nil || r.machine.Applied().Index >= a.index || r.standing.mute() {
		return
	}
	if inst.LastIndex() < a.index {
		if again <= learnRetryMax {
			r.host.later(again, func() { q.learnCommit(leader, a, 2*again) })
		}
		return
	}
	inst.NoteCommit(leader, a.term, a.index) // if it is dropped, the leader's own message follows
}

// handleReadIndex serves a follower's askLeader. It does not block.
func (r *Replica) handleReadIndex(e wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	term := in.Uvarint()
	if err := in.Done("question for an index"); err != nil {
		return malformed(err)
	}
	answer := func(a readAnswer, err error) {
		if err != nil {
			reply(nil, err)
			return
		}
		reply(binary.AppendUvarint(binary.AppendUvarint([]byte{wire.Format}, a.index), a.term), nil)
	}
	// Read the members first: if this replica still leads afterwards, no later leader has changed them.
	decisive := r.reader.majorityWith(e.From)
	inst, own, leads := r.leading()
	switch {
	case !leads:
		answer(readAnswer{}, r.errNotLeader())
	case decisive && term == own && r.readyTerm.Load() == own:
		answer(readAnswer{index: inst.DurableCommitIndex(), term: own}, nil)
	default:
		r.reader.join(readWait{remote: true, done: answer})
	}
	return nil
}

// majorityWith reports whether this replica and another one are a majority of the voters.
func (q *reader) majorityWith(other kv.ServerID) bool {
	members, both := q.r.members(), 0
	for _, m := range members {
		if m.Voter && (m.ID == q.r.id || m.ID == other) {
			both++
		}
	}
	return both > voters(members)/2
}
