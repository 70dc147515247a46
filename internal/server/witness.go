package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	// tickEvery is how often a node's lineage advances on disk.
	tickEvery = 5 * time.Second
	// showEvery is how often a node shows its lineage to each other one, and showAgain how soon after
	// one that has not accepted it.
	showEvery   = 2 * time.Second
	showAgain   = 250 * time.Millisecond
	showTimeout = time.Second
	// hearing is how long showings to a node have to fail before it counts as not running.
	hearing = 2 * time.Second
	// twinSilent is how long another process of the same node has to be silent to count as ended.
	twinSilent = 2*showEvery + showTimeout
)

// showing is the request of peer.MethodLineage.
type showing struct {
	lineage
	Address string `json:"address"`
}

// testimony answers a showing.
type testimony struct {
	// Missing is a run that the lineage does not include; nil if it is accepted.
	Missing *run `json:"missing,omitempty"`
	// Silent is for how long the witness has not heard of that run. Address is where it ran, "" if
	// the witness has restarted since.
	Silent  time.Duration `json:"silent,omitempty"`
	Address string        `json:"address,omitempty"`
}

// witness shows this node's lineage to the other nodes, and judges theirs (protocols.md rule 24: old
// copies do not vote).
type witness struct {
	n     *Node
	path  string
	began time.Time
	isNew bool          // the node had no cluster at its start, so no other node remembers it
	first lineage       // as it was on disk after the start
	wake  chan struct{} // one slot

	admitted sync.Map // of the kv.NodeID for which vouched is true; changed under mu

	mu     sync.Mutex
	record lineageRecord
	dirty  bool    // record has to be saved before the next tick
	saved  lineage // as it is on disk
	peers  map[kv.NodeID]*acquaintance
	// waiting: a node has vouched, and is admitted when the others have been consulted.
	waiting bool
	// trusting is when a node was last admitted without a doubt about this directory.
	trusting time.Time
	found    *kv.Problem // that this directory is, or had, a copy
}

// acquaintance is what a witness knows of another node during one run.
type acquaintance struct {
	// Of the other node's lineage:
	heard   time.Time
	address string

	// Of this node's. shown stays until the other node has accepted it. So a machine that is put back
	// with its memory shows an old tick first, however far its clock has come since.
	shown     lineage
	asked     time.Time // when the latest showing began
	asking    bool
	answered  bool      // a showing has ended
	wanted    bool      // a replica has waited for it since asked
	failing   time.Time // when the showings began to fail; zero if the latest was answered
	objecting time.Time // likewise, to be objected to
	consulted time.Time // when the latest showing began that it passed, or missed by not running

	// Of the connection with it:
	losses  int
	lost    time.Time // when it last broke
	vouched time.Time // when the first showing since then began that it accepted; zero if none
}

func (p *acquaintance) objects() bool { return !p.objecting.IsZero() }

// newWitness records the beginning of a run.
func newWitness(n *Node) *witness {
	w := &witness{n: n, path: n.world.FS.PathJoin(n.config.DataDir, lineageFile), began: time.Now(),
		isNew: n.identity.ClusterID() == "", wake: make(chan struct{}, 1), peers: map[kv.NodeID]*acquaintance{}}
	nowMs := n.care.clock.Now().UnixMilli()
	w.record = readLineage(n.world.FS, w.path, nowMs, n.log)
	w.saved = w.record.lineage // if the disk is full, this run continues the last one
	w.record.begin(nowMs)
	w.save()
	w.first = w.saved
	return w
}

// save advances the tick and writes the record. Only one goroutine calls it at a time.
func (w *witness) save() {
	nowMs := w.n.care.clock.Now().UnixMilli()
	w.mu.Lock()
	runs := slices.Clone(w.record.Runs)
	runs[len(runs)-1].advance(max(w.record.Since, nowMs), time.Since(w.began))
	w.record.Runs, w.dirty = runs, false
	saved := w.record.lineage
	data, err := json.Marshal(&w.record)
	w.mu.Unlock()
	if err == nil {
		err = engine.WriteFileSynced(w.n.world.FS, w.path, append(data, '\n'))
	}
	if err != nil {
		w.n.log.Debug("cannot save the list of this node's runs; trying again", "err", err)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.saved = saved
}

// keep saves the record until ctx ends.
func (w *witness) keep(ctx context.Context) {
	for last := time.Now(); sleep(ctx, showAgain); {
		w.mu.Lock()
		if w.record.Doubt && !w.n.host.Doubting() {
			w.record.Doubt, w.dirty = false, true
		}
		due := w.dirty || time.Since(last) >= tickEvery
		w.mu.Unlock()
		if due {
			w.save()
			last = time.Now()
		}
	}
}

// stopped records the end of the run. keep has returned.
func (w *witness) stopped() {
	w.mu.Lock()
	w.record.Stopped = !w.n.care.failed.Load()
	w.mu.Unlock()
	w.save()
}

func (w *witness) peerLocked(node kv.NodeID) *acquaintance {
	if w.peers[node] == nil {
		w.peers[node] = &acquaintance{shown: w.first}
	}
	return w.peers[node]
}

func (w *witness) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// vouched reports whether this node's replicas may exchange messages with those of another one.
func (w *witness) vouched(node kv.NodeID) bool {
	if _, ok := w.admitted.Load(node); ok {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.peerLocked(node)
	if w.isNew && p.losses == 0 && w.found == nil && !w.record.Doubt {
		w.admitted.Store(node, nil)
		return true
	}
	if !p.wanted {
		p.wanted = true
		w.signal()
	}
	return false
}

// lost is called when the connection with a node has broken. That is all that a machine notices of being
// put back with its memory, so the node has to vouch again.
func (w *witness) lost(node kv.NodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.peerLocked(node)
	p.losses++
	p.lost, p.vouched, p.asked = time.Now(), time.Time{}, time.Time{}
	w.admitted.Delete(node)
	w.signal()
}

// show shows the lineage to the other nodes until ctx ends. It calls accepted once, when each has
// answered or failed to, and none objects.
func (w *witness) show(ctx context.Context, accepted func()) {
	var asking sync.WaitGroup
	defer asking.Wait()
	tick := time.NewTicker(showAgain)
	defer tick.Stop()
	for {
		nodes := w.n.others()
		w.mu.Lock()
		now, waiting, settled := time.Now(), w.admitLocked(nodes), true
		w.waiting = !waiting.IsZero()
		for node, p := range w.peers {
			if p.wanted && p.vouched.IsZero() && !slices.Contains(nodes, node) {
				nodes = append(nodes, node)
			}
		}
		for _, node := range nodes {
			p, every := w.peerLocked(node), showEvery
			if p.vouched.IsZero() && (p.wanted || now.Sub(w.began) < time.Minute) || p.objects() || p.consulted.Before(waiting) {
				every = showAgain
			}
			if !p.asking && (now.Sub(p.asked) >= every || p.asked.Before(waiting)) {
				p.asking, p.asked, p.wanted = true, now, false
				asked := *p
				asking.Go(func() { w.ask(ctx, node, asked) })
			}
			settled = settled && p.answered && !p.objects()
		}
		w.mu.Unlock()
		if accepted != nil && (settled || w.isNew) {
			accepted()
			accepted = nil
		}
		select {
		case <-tick.C:
		case <-w.wake:
		case <-ctx.Done():
			return
		}
	}
}

// admitLocked admits each node that has vouched, once all of nodes have been consulted since: it may not
// know that this node is old, while another one does. It returns the latest vouch that still waits.
func (w *witness) admitLocked(nodes []kv.NodeID) (waiting time.Time) {
	for node, p := range w.peers {
		if _, ok := w.admitted.Load(node); ok || p.vouched.IsZero() {
			continue
		}
		if slices.ContainsFunc(nodes, func(other kv.NodeID) bool { return w.peerLocked(other).consulted.Before(p.vouched) }) {
			if p.vouched.After(waiting) {
				waiting = p.vouched
			}
			continue
		}
		if w.admitted.Store(node, nil); !w.record.Doubt {
			w.trusting = time.Now()
		}
	}
	return waiting
}

// ask shows the lineage to one node. asked is what was known of that node when this was decided.
func (w *witness) ask(ctx context.Context, node kv.NodeID, asked acquaintance) {
	ctx, cancel := context.WithTimeout(ctx, showTimeout)
	defer cancel()
	var t testimony
	err := callJSON(ctx, w.n.mesh, node, peer.MethodLineage, showing{asked.shown, w.n.config.Peer.Advertise}, &t)
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.peerLocked(node)
	if w.waiting || p.vouched.IsZero() {
		w.signal()
	}
	p.asking, p.answered = false, true
	if err != nil && !peer.LacksMethod(err) {
		p.failing, p.objecting = cmp.Or(p.failing, asked.asked), time.Time{}
		if time.Since(p.failing) >= hearing {
			p.consulted = asked.asked
		}
		return
	}
	p.failing = time.Time{}
	if t.Missing == nil {
		p.objecting = time.Time{}
	} else if p.objecting = cmp.Or(p.objecting, asked.asked); t.Missing.Tick >= w.record.Since && !w.objectedLocked(node, t) {
		p.vouched = time.Time{}
		w.admitted.Delete(node)
		return
	}
	// It has accepted the lineage, or the replicas are in doubt.
	if p.consulted = asked.asked; p.losses == asked.losses {
		p.vouched = cmp.Or(p.vouched, asked.asked)
	}
	if (t.Missing == nil || t.Missing.Tick < w.saved.Since) && !p.shown.equal(w.saved) {
		p.shown, p.asked = w.saved, time.Time{}
		w.signal()
	}
}

// objectedLocked acts on a run of this node that its directory does not know. If that run goes on and
// began earlier, this process ends. Otherwise it takes that run's place, and its replicas catch up
// before they vote. It reports whether it has taken the place.
func (w *witness) objectedLocked(by kv.NodeID, t testimony) bool {
	own, other, p := w.record.current(), *t.Missing, w.peerLocked(by)
	if !w.record.Doubt {
		w.record.Doubt, w.dirty = true, true
		w.n.host.Doubt()
	}
	began := w.began
	if own.ID == other.ID { // the machine was copied with its memory, and has just been resumed
		began = p.objecting
	}
	// A run that has not been heard during this one came before it, whatever the clocks said.
	beside := t.Silent+showTimeout < time.Since(began)
	first := beside && cmp.Or(cmp.Compare(own.Began, other.Began), cmp.Compare(own.ID, other.ID)) < 0
	if !first && t.Silent < twinSilent {
		if t.Address != "" && beside {
			w.n.die(fmt.Errorf("node %s already runs at %s, and %s is a copy of its data directory: "+
				"to add a node, start it with an empty directory and another --name", w.n.identity.Node(), t.Address, w.n.config.DataDir))
		}
		return false
	}
	w.record.Doubt = true
	w.n.host.Doubt()
	w.found = w.copyProblemLocked(other, first && t.Silent < twinSilent, w.trusting.After(p.lost))
	w.n.log.Error(w.found.Summary, "witness", by)
	w.record.Since, w.dirty = max(w.record.Since, other.Tick+1, w.n.care.clock.Now().UnixMilli()), true
	return true
}

// copyProblemLocked describes what follows from a run that this directory does not know. first reports that
// this run is the original, and voted that its replicas have taken part in their shards unaware.
func (w *witness) copyProblemLocked(other run, first, voted bool) *kv.Problem {
	moment := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	p := &kv.Problem{Code: "node-restored", Severity: kv.SeverityWarning, SinceMs: w.n.care.clock.Now().UnixMilli(),
		Help: "do not start nodes from copies of their disks: use an empty directory instead. The next start of the node ends this message"}
	if first {
		p.Code, p.Summary = "node-cloned", "a copy of its data directory was started at "+moment(other.Began)+", and is refused"
		return p
	}
	p.Summary = "it was started from an old copy of its data directory, which lacks what it did until " + moment(other.Tick)
	// Earlier runs of this copy have voted too.
	voted = voted || slices.ContainsFunc(w.record.Runs[:len(w.record.Runs)-1], func(r run) bool { return r.Began > other.Tick })
	switch {
	case w.n.holdsOnlyCopy():
		p.Severity, p.Summary = kv.SeverityCritical, p.Summary+"; shards without another replica have lost the writes since the copy was made"
	case voted:
		p.Severity, p.Summary = kv.SeverityCritical, p.Summary+"; it voted before that was known, so writes acknowledged since the copy was made may be lost"
	default:
		p.Summary += "; its replicas catch up before they vote"
	}
	return p
}

// judge answers another node's showing.
func (w *witness) judge(from kv.NodeID, req []byte, reply func([]byte, error)) {
	var s showing
	if err := json.Unmarshal(req, &s); err != nil || len(s.Runs) > runsKept {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a lineage of node %s", from))
		return
	}
	var t testimony
	w.mu.Lock()
	p := w.peerLocked(from)
	seen, known := w.record.Peers[from]
	switch {
	case known && !s.includes(seen): // if the message is only late, its sender no longer waits for the answer
		t = testimony{Missing: &seen, Silent: min(time.Since(p.heard), time.Since(w.began)), Address: p.address}
	case len(s.Runs) > 0: // else it has never been able to write its lineage
		w.record.Peers[from], w.dirty = s.current(), w.dirty || s.current().ID != seen.ID
		p.heard, p.address = time.Now(), s.Address
	}
	if p.vouched.IsZero() && !p.objects() { // it has just started, so it can answer now
		p.asked = time.Time{}
		w.signal()
	}
	w.mu.Unlock()
	if t.Missing == nil {
		w.n.book.learn(map[kv.NodeID]string{from: s.Address}) // a copy's handshake may have replaced it
	}
	reply(json.Marshal(t))
}

// condition returns what was found out about copies, or nil, and for how long the node has kept
// restarting.
func (w *witness) condition() (*kv.Problem, time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.found, w.record.restarting()
}

// others returns the other nodes whose addresses are known, except those that were removed.
func (n *Node) others() []kv.NodeID {
	n.book.mu.Lock()
	nodes := slices.Sorted(maps.Keys(n.book.peers))
	n.book.mu.Unlock()
	state, self := n.machine.State(), n.identity.Node()
	return slices.DeleteFunc(nodes, func(id kv.NodeID) bool {
		return id == self || state.Node(id).GetState() == metapb.NodeState_NODE_REMOVED
	})
}

// holdsOnlyCopy reports whether this node is the only voter of a data shard.
func (n *Node) holdsOnlyCopy() bool {
	for _, r := range n.host.Replicas() {
		members := r.Status().Members
		if r.ID().Shard != kv.MetaShard && len(members) > 0 && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.Voter && m.ID != r.ID() }) {
			return true
		}
	}
	return false
}
