package selfcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	// tickEvery is how often a node's run list advances on disk.
	tickEvery = 5 * time.Second
	// exchangeEvery is how often a node sends its run list to each other one, and exchangeAgain how soon after
	// one that has not accepted it.
	exchangeEvery   = 2 * time.Second
	exchangeAgain   = 250 * time.Millisecond
	exchangeTimeout = time.Second
	// downAfter is how long requests to a node have to fail before it counts as not running.
	downAfter = 2 * time.Second
	// cloneSilence is how long another process of the same node has to be silent to count as ended.
	cloneSilence = 2*exchangeEvery + exchangeTimeout
)

// runListRequest is the request of peer.MethodLineage.
type runListRequest struct {
	runList
	Address string `json:"address"`
}

// runListResponse is the response to a runListRequest.
type runListResponse struct {
	// Missing is a run that the run list does not include; nil if it is accepted.
	Missing *run `json:"missing,omitempty"`
	// Silent is for how long the responding node has not heard of that run. Address is where it ran, "" if
	// the responding node has restarted since.
	Silent  time.Duration `json:"silent,omitempty"`
	Address string        `json:"address,omitempty"`
}

// copyDetector sends this node's run list to the other nodes, and checks theirs (protocols.md rule 24: old
// copies do not vote).
type copyDetector struct {
	node  *Monitor
	path  string
	began time.Time
	isNew bool          // the node had no cluster at its start, so no other node remembers it
	first runList       // as it was on disk after the start
	wake  chan struct{} // one slot

	admitted sync.Map // of the kv.NodeID for which mayExchange is true; changed under mu

	mu     sync.Mutex
	record runsRecord
	dirty  bool    // record has to be saved before the next tick
	saved  runList // as it is on disk
	peers  map[kv.NodeID]*peerState
	// waiting: a node has accepted the run list, and is admitted when the others have been consulted.
	waiting bool
	// trusting is when a node was last admitted without a doubt about this directory.
	trusting time.Time
	found    *kv.Problem // that this directory is, or had, a copy
}

// peerState is what a node knows of another node during one run.
type peerState struct {
	// Of the other node's run list:
	heard   time.Time
	address string

	// Of this node's. sent stays until the other node has accepted it. So a machine that is put back
	// with its memory sends an old tick first, however far its clock has come since.
	sent      runList
	asked     time.Time // when the latest request began
	asking    bool
	answered  bool      // a request has ended
	wanted    bool      // a replica has waited for it since asked
	failing   time.Time // when the requests began to fail; zero if the latest was answered
	objecting time.Time // likewise, to be objected to
	consulted time.Time // when the latest request began that it passed, or missed by not running

	// Of the connection with it:
	losses   int
	lost     time.Time // when it last broke
	accepted time.Time // when the first request since then began that it accepted; zero if none
}

func (p *peerState) objects() bool { return !p.objecting.IsZero() }

// newCopyDetector records the beginning of a run.
func newCopyDetector(n *Monitor) *copyDetector {
	d := &copyDetector{node: n, path: n.FS.PathJoin(n.Dir, runsFile), began: time.Now(),
		isNew: n.IsNew, wake: make(chan struct{}, 1), peers: map[kv.NodeID]*peerState{}}
	nowMs := n.clock.Now().UnixMilli()
	d.record = readRuns(n.FS, d.path, nowMs, n.Log)
	d.saved = d.record.runList // if the disk is full, this run continues the last one
	d.record.begin(nowMs)
	d.save()
	d.first = d.saved
	return d
}

// save advances the tick and writes the record. Only one goroutine calls it at a time.
func (d *copyDetector) save() {
	nowMs := d.node.clock.Now().UnixMilli()
	d.mu.Lock()
	runs := slices.Clone(d.record.Runs)
	runs[len(runs)-1].advance(max(d.record.Since, nowMs), time.Since(d.began))
	d.record.Runs, d.dirty = runs, false
	saved := d.record.runList
	data, err := json.Marshal(&d.record)
	d.mu.Unlock()
	if err == nil {
		err = engine.WriteFileSynced(d.node.FS, d.path, append(data, '\n'))
	}
	if err != nil {
		d.node.Log.Debug("cannot save the list of this node's runs; trying again", "err", err)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.saved = saved
}

// saveLoop saves the record until ctx ends.
func (d *copyDetector) saveLoop(ctx context.Context) {
	for last := time.Now(); task.Pause(ctx, exchangeAgain); {
		d.mu.Lock()
		if d.record.Doubt && !d.node.Host.Doubting() {
			d.record.Doubt, d.dirty = false, true
		}
		due := d.dirty || time.Since(last) >= tickEvery
		d.mu.Unlock()
		if due {
			d.save()
			last = time.Now()
		}
	}
}

// endRun records the end of the run. saveLoop has returned.
func (d *copyDetector) endRun(failed bool) {
	d.mu.Lock()
	d.record.Stopped = !failed
	d.mu.Unlock()
	d.save()
}

func (d *copyDetector) peerLocked(node kv.NodeID) *peerState {
	if d.peers[node] == nil {
		d.peers[node] = &peerState{sent: d.first}
	}
	return d.peers[node]
}

func (d *copyDetector) signal() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// mayExchange reports whether this node's replicas may exchange messages with those of another one.
func (d *copyDetector) mayExchange(node kv.NodeID) bool {
	if _, ok := d.admitted.Load(node); ok {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peerLocked(node)
	if d.isNew && p.losses == 0 && d.found == nil && !d.record.Doubt {
		d.admitted.Store(node, nil)
		return true
	}
	if !p.wanted {
		p.wanted = true
		d.signal()
	}
	return false
}

// connectionLost is called when the connection with a node has broken. That is all that a machine notices of being
// put back with its memory, so the node has to accept the run list again.
func (d *copyDetector) connectionLost(node kv.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peerLocked(node)
	p.losses++
	p.lost, p.accepted, p.asked = time.Now(), time.Time{}, time.Time{}
	d.admitted.Delete(node)
	d.signal()
}

// exchangeLoop sends the run list to the other nodes until ctx ends. It calls accepted once, when each has
// answered or failed to, and none objects.
func (d *copyDetector) exchangeLoop(ctx context.Context, accepted func()) {
	var asking sync.WaitGroup
	defer asking.Wait()
	tick := time.NewTicker(exchangeAgain)
	defer tick.Stop()
	for {
		nodes := d.node.Others()
		d.mu.Lock()
		now, waiting, settled := time.Now(), d.admitLocked(nodes), true
		d.waiting = !waiting.IsZero()
		for node, p := range d.peers {
			if p.wanted && p.accepted.IsZero() && !slices.Contains(nodes, node) {
				nodes = append(nodes, node)
			}
		}
		for _, node := range nodes {
			p, every := d.peerLocked(node), exchangeEvery
			if p.accepted.IsZero() && (p.wanted || now.Sub(d.began) < time.Minute) || p.objects() || p.consulted.Before(waiting) {
				every = exchangeAgain
			}
			if !p.asking && (now.Sub(p.asked) >= every || p.asked.Before(waiting)) {
				p.asking, p.asked, p.wanted = true, now, false
				asked := *p
				asking.Go(func() { d.send(ctx, node, asked) })
			}
			settled = settled && p.answered && !p.objects()
		}
		d.mu.Unlock()
		if accepted != nil && (settled || d.isNew) {
			accepted()
			accepted = nil
		}
		select {
		case <-tick.C:
		case <-d.wake:
		case <-ctx.Done():
			return
		}
	}
}

// admitLocked admits each node that has accepted the run list, once all of nodes have been consulted since: it may not
// know that this node is old, while another one does. It returns the latest acceptance that still waits.
func (d *copyDetector) admitLocked(nodes []kv.NodeID) (waiting time.Time) {
	for node, p := range d.peers {
		if _, ok := d.admitted.Load(node); ok || p.accepted.IsZero() {
			continue
		}
		if slices.ContainsFunc(nodes, func(other kv.NodeID) bool { return d.peerLocked(other).consulted.Before(p.accepted) }) {
			if p.accepted.After(waiting) {
				waiting = p.accepted
			}
			continue
		}
		if d.admitted.Store(node, nil); !d.record.Doubt {
			d.trusting = time.Now()
		}
	}
	return waiting
}

// send sends the run list to one node. asked is what was known of that node when this was decided.
func (d *copyDetector) send(ctx context.Context, node kv.NodeID, asked peerState) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var t runListResponse
	err := callJSON(ctx, d.node.Mesh, node, peer.MethodLineage, runListRequest{asked.sent, d.node.Address}, &t)
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peerLocked(node)
	if d.waiting || p.accepted.IsZero() {
		d.signal()
	}
	p.asking, p.answered = false, true
	if err != nil && !peer.LacksMethod(err) {
		p.failing, p.objecting = cmp.Or(p.failing, asked.asked), time.Time{}
		if time.Since(p.failing) >= downAfter {
			p.consulted = asked.asked
		}
		return
	}
	p.failing = time.Time{}
	if t.Missing == nil {
		p.objecting = time.Time{}
	} else if p.objecting = cmp.Or(p.objecting, asked.asked); t.Missing.Tick >= d.record.Since && !d.objectedLocked(node, t) {
		p.accepted = time.Time{}
		d.admitted.Delete(node)
		return
	}
	// It has accepted the run list, or the replicas are in doubt.
	if p.consulted = asked.asked; p.losses == asked.losses {
		p.accepted = cmp.Or(p.accepted, asked.asked)
	}
	if (t.Missing == nil || t.Missing.Tick < d.saved.Since) && !p.sent.equal(d.saved) {
		p.sent, p.asked = d.saved, time.Time{}
		d.signal()
	}
}

// objectedLocked acts on a run of this node that its directory does not know. If that run goes on and
// began earlier, this process ends. Otherwise it takes that run's place, and its replicas catch up
// before they vote. It reports whether it has taken the place.
func (d *copyDetector) objectedLocked(by kv.NodeID, t runListResponse) bool {
	own, other, p := d.record.current(), *t.Missing, d.peerLocked(by)
	if !d.record.Doubt {
		d.record.Doubt, d.dirty = true, true
		d.node.Host.Doubt()
	}
	began := d.began
	if own.ID == other.ID { // the machine was copied with its memory, and has just been resumed
		began = p.objecting
	}
	// A run that has not been heard during this one came before it, whatever the clocks said.
	beside := t.Silent+exchangeTimeout < time.Since(began)
	first := beside && cmp.Or(cmp.Compare(own.Began, other.Began), cmp.Compare(own.ID, other.ID)) < 0
	if !first && t.Silent < cloneSilence {
		if t.Address != "" && beside {
			d.node.Fail(fmt.Errorf("node %s already runs at %s, and %s is a copy of its data directory: "+
				"to add a node, start it with an empty directory and another --name", d.node.Self, t.Address, d.node.Dir))
		}
		return false
	}
	d.record.Doubt = true
	d.node.Host.Doubt()
	d.found = d.copyProblemLocked(other, first && t.Silent < cloneSilence, d.trusting.After(p.lost))
	d.node.Log.Error(d.found.Summary, "witness", by)
	d.record.Since, d.dirty = max(d.record.Since, other.Tick+1, d.node.clock.Now().UnixMilli()), true
	return true
}

// copyProblemLocked describes what follows from a run that this directory does not know. first reports that
// this run is the original, and voted that its replicas have taken part in their shards unaware.
func (d *copyDetector) copyProblemLocked(other run, first, voted bool) *kv.Problem {
	moment := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	p := &kv.Problem{Code: "node-restored", Severity: kv.SeverityWarning, SinceMs: d.node.clock.Now().UnixMilli(),
		Help: "do not start nodes from copies of their disks: use an empty directory instead. The next start of the node ends this message"}
	if first {
		p.Code, p.Summary = "node-cloned", "a copy of its data directory was started at "+moment(other.Began)+", and is refused"
		return p
	}
	p.Summary = "it was started from an old copy of its data directory, which lacks what it did until " + moment(other.Tick)
	// Earlier runs of this copy have voted too.
	voted = voted || slices.ContainsFunc(d.record.Runs[:len(d.record.Runs)-1], func(r run) bool { return r.Began > other.Tick })
	switch {
	case d.node.holdsOnlyCopy():
		p.Severity, p.Summary = kv.SeverityCritical, p.Summary+"; shards without another replica have lost the writes since the copy was made"
	case voted:
		p.Severity, p.Summary = kv.SeverityCritical, p.Summary+"; it voted before that was known, so writes acknowledged since the copy was made may be lost"
	default:
		p.Summary += "; its replicas catch up before they vote"
	}
	return p
}

// onRunList handles another node's runListRequest.
func (d *copyDetector) onRunList(from kv.NodeID, req []byte, reply func([]byte, error)) {
	var s runListRequest
	if err := json.Unmarshal(req, &s); err != nil || len(s.Runs) > runsKept {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a lineage of node %s", from))
		return
	}
	var t runListResponse
	d.mu.Lock()
	p := d.peerLocked(from)
	seen, known := d.record.Peers[from]
	switch {
	case known && !s.includes(seen): // if the message is only late, its sender no longer waits for the answer
		t = runListResponse{Missing: &seen, Silent: min(time.Since(p.heard), time.Since(d.began)), Address: p.address}
	case len(s.Runs) > 0: // else it has never been able to write its run list
		d.record.Peers[from], d.dirty = s.current(), d.dirty || s.current().ID != seen.ID
		p.heard, p.address = time.Now(), s.Address
	}
	if p.accepted.IsZero() && !p.objects() { // it has just started, so it can answer now
		p.asked = time.Time{}
		d.signal()
	}
	d.mu.Unlock()
	if t.Missing == nil {
		d.node.LearnAddresses(map[kv.NodeID]string{from: s.Address}) // a copy's handshake may have replaced it
	}
	reply(json.Marshal(t))
}

// condition returns what was found out about copies, or nil, and for how long the node has kept
// restarting.
func (d *copyDetector) condition() (*kv.Problem, time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.found, d.record.restarting()
}

// holdsOnlyCopy reports whether this node is the only voter of a data shard.
func (m *Monitor) holdsOnlyCopy() bool {
	for _, r := range m.Host.Replicas() {
		members := r.Status().Members
		if r.ID().Shard != kv.MetaShard && len(members) > 0 && !slices.ContainsFunc(members, func(o kv.Member) bool { return o.Voter && o.ID != r.ID() }) {
			return true
		}
	}
	return false
}
