package peer

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// pingEvery is the length of a round. Pings use the control class, so they do not queue behind data.
	pingEvery = 500 * time.Millisecond
	// pingTimeout is the longest round trip of a link that works.
	pingTimeout = time.Second
	// silentRounds is after how many rounds without any answer a peer is silent. The last includes pings
	// through other nodes.
	silentRounds = 2
	// probesMax bounds the nodes through which one peer is pinged in a round.
	probesMax = 8
	// brokenAfter is how long after a detour began the link must still lose pings to count as broken.
	// Until then, this node may merely be slower than others to connect to a peer that has returned.
	brokenAfter = 3 * time.Second
	// brokenRest is how long a broken link must answer every ping before it is used again. Connections
	// that got stuck end within that time (Timing.Dead).
	brokenRest = 15 * time.Second
)

// route is the state of the way to one peer.
type route struct {
	via    kv.NodeID // the node that passes requests on; 0 = they go directly
	since  time.Time // when the detour began
	broken bool      // the detour lasts: see brokenAfter

	direct, relayed bool      // a ping was answered in this round: directly, through via
	heard           time.Time // the last answer on any way
	missed          time.Time // the end of the last round without a direct answer

	unanswered int // rounds that have begun since the last answer on any way
	trips      roundTrips

	found   kv.NodeID // the first node that has reached the peer since the way in use stopped working
	foundAt time.Time
}

// endRound chooses the way for the next round, and reports whether to search for another.
func (p *route) endRound(now time.Time) (search bool) {
	direct, relayed := p.direct, p.relayed
	p.direct, p.relayed = false, false
	if !direct {
		p.missed = now
	}
	switch {
	case p.via != 0 && relayed:
		p.broken = p.broken || p.missed.Sub(p.since) >= brokenAfter
		rest := brokenAfter
		if p.broken {
			rest = brokenRest
		}
		if now.Sub(p.missed) >= rest {
			p.via, p.broken = 0, false
		}
	case direct:
		p.via, p.broken = 0, false
	case p.found != 0 && now.Sub(p.foundAt) >= pingEvery/2:
		// A peer that was paused answers on all ways at once. By now, it would have answered directly.
		if p.via == 0 {
			p.since = now
		}
		p.via = p.found
	default:
		if now.Sub(p.heard) > 2*pingTimeout {
			p.via, p.broken = 0, false
		}
		return true
	}
	p.found = 0
	return false
}

// answered records the answer to a ping through a node; 0 = directly.
func (p *route) answered(through kv.NodeID, now time.Time) {
	p.heard, p.unanswered = now, 0
	switch {
	case through == 0:
		p.direct = true
	case through == p.via:
		p.relayed = true
	case p.found == 0:
		p.found, p.foundAt = through, now
	}
}

// run begins a round whenever the wall clock is at a multiple of pingEvery. Heartbeats leave at the same
// moments, so an idle node wakes no more often.
func (r *Relay) run() {
	timer := time.NewTimer(pingEvery)
	defer timer.Stop()
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-timer.C:
		}
		r.round()
		wait := pingEvery - time.Duration(time.Now().UnixNano())%pingEvery
		if wait < pingEvery/2 {
			wait += pingEvery // leave time for the answers
		}
		timer.Reset(wait)
	}
}

// ping is a ping to send.
type ping struct{ to, through kv.NodeID }

func (r *Relay) round() {
	before := *r.detours.Load()
	pings, detours, silent := r.plan(r.members(), time.Now())
	r.detours.Store(&detours)
	r.publishDistances()
	for _, node := range silent {
		for _, f := range r.onSilent {
			f(node)
		}
	}
	if direct, ok := r.Port.(Abandoner); ok {
		for to := range detours {
			if before[to] == 0 {
				direct.Abandon(to) // the callers try again, on the new way
			}
		}
	}
	sent := time.Now()
	deadline := sent.Add(pingTimeout)
	for _, p := range pings {
		done := func(_ []byte, err error) {
			if err == nil || p.through == 0 && kv.CodeOf(err) == kv.CodeInvalid {
				r.answered(p, time.Since(sent))
			}
		}
		if p.through == 0 {
			r.Port.Send(p.to, MethodPing, nil, deadline, done)
		} else {
			r.sendThrough(p.through, p.to, MethodPing, nil, deadline, done)
		}
	}
}

func (r *Relay) answered(p ping, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if route := r.routes[p.to]; route != nil {
		route.answered(p.through, time.Now())
		if p.through == route.via {
			route.trips.add(took)
		}
	}
}

// plan ends a round. It returns the pings and the detours of the next, and the peers that fell silent.
func (r *Relay) plan(members []kv.NodeID, now time.Time) (pings []ping, detours map[kv.NodeID]kv.NodeID, silent []kv.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.routes, func(id kv.NodeID, _ *route) bool { return !slices.Contains(members, id) })
	var reached []kv.NodeID
	for _, id := range members {
		if id == r.Self() {
			continue
		}
		if r.routes[id] == nil {
			r.routes[id] = &route{direct: true, heard: now}
		}
		if r.routes[id].direct {
			reached = append(reached, id)
		}
	}
	rand.Shuffle(len(reached), func(i, j int) { reached[i], reached[j] = reached[j], reached[i] })
	detours = map[kv.NodeID]kv.NodeID{}
	for to, p := range r.routes {
		// A ping through another node takes two round trips.
		if p.unanswered == silentRounds+int(2*p.trips.distance/pingEvery) && len(reached) >= len(members)/2 {
			silent = append(silent, to)
		}
		p.unanswered++
		was := p.broken
		search := p.endRound(now)
		if p.broken && !was {
			r.log.Warn("the link to a node is broken; sending through another node", "peer", to, "via", p.via)
		} else if was && !p.broken {
			r.log.Info("no longer sending through another node", "peer", to)
		}
		pings = append(pings, ping{to: to})
		if p.via != 0 {
			detours[to] = p.via
			pings = append(pings, ping{to, p.via})
		}
		if search {
			for _, through := range reached[:min(len(reached), probesMax)] {
				pings = append(pings, ping{to, through})
			}
		}
	}
	return pings, detours, silent
}

// Broken returns the nodes that this one has reached only through others for some seconds, in order.
func (r *Relay) Broken() []kv.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []kv.NodeID
	for id, p := range r.routes {
		if p.broken {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// Silent returns how long a member has not answered on any way, 0 for this node and for unknown ones.
func (r *Relay) Silent(node kv.NodeID) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.routes[node]; p != nil {
		return time.Since(p.heard)
	}
	return 0
}
