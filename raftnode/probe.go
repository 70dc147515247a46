package raftnode

import (
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// probesPerMessageMax bounds the questions in one message.
	probesPerMessageMax = 1024
	// probesInFlightMax bounds the messages to one peer that have no answer, and
	// probeLinger is how old the newest of them is before another one may join it:
	// until then questions gather.
	probesInFlightMax = 4
	probeLinger       = 10 * time.Millisecond
	// probesInFlightDistant replaces both for a distant peer, where gathering costs a round trip.
	probesInFlightDistant = 64
)

// prober asks peers for the terms of their replicas: step 3 of the read index (R7).
// One message to a peer carries the questions of all shards that wait.
type prober struct {
	mesh    peer.Mesh
	timeout time.Duration
	vouched func(kv.NodeID) bool // see Options.Vouched

	mu    sync.Mutex
	peers map[kv.NodeID]*probeQueue
}

type probeQueue struct {
	pending  []probe
	inFlight int
	lastSent time.Time
	distant  bool
}

type probe struct {
	of   kv.ServerID
	done func(probeResult)
}

// probeResult is a replica's own view. known is false if it did not answer, or does not run
// there.
type probeResult struct {
	known               bool
	answered            bool // by its node, even if it does not run there
	term, last, applied uint64
	disk                time.Duration // how long a log write takes on its node; 0 = not known
}

// ask calls done exactly once, maybe before it returns.
func (t *prober) ask(of kv.ServerID, done func(probeResult)) {
	if t.vouched != nil && !t.vouched(of.Node) {
		done(probeResult{})
		return
	}
	t.mu.Lock()
	p := t.peers[of.Node]
	if p == nil {
		p = &probeQueue{}
		t.peers[of.Node] = p
	}
	p.distant = wire.RoundTrip(t.mesh, of.Node) >= nearby
	p.pending = append(p.pending, probe{of, done})
	batch := p.nextLocked(time.Now())
	t.mu.Unlock()
	t.send(of.Node, p, batch)
}

// nextLocked returns what to send now, nil for nothing.
func (p *probeQueue) nextLocked(now time.Time) []probe {
	crowded := p.inFlight > 0 && (p.inFlight >= probesInFlightMax || now.Sub(p.lastSent) < probeLinger)
	if p.distant {
		crowded = p.inFlight >= probesInFlightDistant
	}
	if len(p.pending) == 0 || crowded {
		return nil
	}
	n := min(len(p.pending), probesPerMessageMax)
	batch := p.pending[:n:n]
	p.pending = p.pending[n:]
	p.inFlight++
	p.lastSent = now
	return batch
}

func (t *prober) send(to kv.NodeID, p *probeQueue, batch []probe) {
	if len(batch) == 0 {
		return
	}
	req := binary.AppendUvarint(append(make([]byte, 0, 8+8*len(batch)), wire.Format), uint64(len(batch)))
	for _, a := range batch {
		req = binary.AppendUvarint(binary.AppendUvarint(req, uint64(a.of.Shard)), a.of.Incarnation)
	}
	t.mesh.Send(to, peer.MethodTerms, req, time.Now().Add(t.timeout+wire.Allowance(t.mesh, to)), func(resp []byte, err error) {
		answers := make([]probeResult, len(batch))
		if err == nil {
			decodeProbes(resp, answers)
		}
		t.mu.Lock()
		p.inFlight--
		next := p.nextLocked(time.Now())
		t.mu.Unlock()
		t.send(to, p, next)
		for i, a := range batch {
			answers[i].answered = err == nil
			a.done(answers[i])
		}
	})
}

// decodeProbes fills in the answers. What does not decode stays not known.
func decodeProbes(resp []byte, answers []probeResult) {
	in := wire.NewReader(resp)
	in.Format()
	if in.Uvarint() != uint64(len(answers)) {
		return
	}
	for i := range answers {
		a := probeResult{known: in.Bool(), term: in.Uvarint(), last: in.Uvarint(), applied: in.Uvarint()}
		if in.Failed {
			return
		}
		answers[i] = a
	}
	// Older releases neither send nor read the rest.
	if disk := time.Duration(min(in.Uvarint(), math.MaxUint32)) * time.Microsecond; !in.Failed {
		for i := range answers {
			answers[i].disk = disk
		}
	}
}

// handleProbes answers at once: it only reads memory. A term is stored before it becomes visible
// there, and before a vote is given in it.
func (h *Host) handleProbes(from kv.NodeID, req []byte, reply func([]byte, error)) {
	if err := h.vouchedBy(from); err != nil {
		reply(nil, err)
		return
	}
	in := wire.NewReader(req)
	in.Format()
	n := in.Uvarint()
	if in.Failed || n > probesPerMessageMax {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed question for terms"))
		return
	}
	out := binary.AppendUvarint(append(make([]byte, 0, 8+16*n), wire.Format), n)
	for range n {
		id := kv.ServerID{Node: h.opts.Node, Shard: kv.ShardID(in.Uvarint()), Incarnation: in.Uvarint()}
		a := h.probeOf(id)
		out = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(wire.AppendBool(out, a.known), a.term), a.last), a.applied)
	}
	if err := in.Done("question for terms"); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%w", err))
		return
	}
	disk, _ := h.disk.latency()
	reply(binary.AppendUvarint(out, uint64(disk.Microseconds())), nil)
}

func (h *Host) probeOf(id kv.ServerID) probeResult {
	r, ok := h.Replica(id.Shard)
	if !ok || r.id != id || r.standing.mute() {
		return probeResult{}
	}
	inst := r.inst.Load()
	if inst == nil {
		return probeResult{}
	}
	return probeResult{
		known:   true,
		term:    inst.Term(),
		last:    inst.LastIndex(),
		applied: r.machine.Applied().Index,
	}
}
