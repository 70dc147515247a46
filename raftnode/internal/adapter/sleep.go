package adapter

import (
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// The library keeps timers and sends messages for each follower, even in a shard without writes. Here a
// leader's link to a follower that has everything goes to sleep (R19): the library's two goroutines for
// that follower block in the transport, and one message for each pair of nodes carries the heartbeats of
// all sleeping links. A link to a follower that does not respond sleeps in the same way.
//
// No guarantee depends on this. A beat only postpones elections, as a heartbeat does.

// sleeper is a sleeping link.
type sleeper struct {
	t    *transport
	beat wire.Beat
	// renew passes an accepted beat to the library as a response, or the leader would step down. It returns
	// false if the library no longer reads those. It is nil if the link waits for a follower that does not
	// respond; then any response of its node wakes the link.
	renew func() bool
	woken chan struct{} // closed by wake
}

// sleepers are the sleeping links of one instance.
type sleepers struct {
	mu   sync.Mutex
	all  []*sleeper
	last uint64 // the index of the newest entry that the library has passed to the log
}

// sleep blocks until the link is woken, the instance stops, or expired is ready.
func (t *transport) sleep(beat wire.Beat, renew func() bool, expired <-chan time.Time) {
	s := &sleeper{t: t, beat: beat, renew: renew, woken: make(chan struct{})}
	t.asleep.mu.Lock()
	t.asleep.all = append(t.asleep.all, s)
	t.asleep.mu.Unlock()
	defer s.wake()
	if renew != nil && t.asleep.endsAfter(beat.Index) {
		return
	}
	t.Beats.add(s)
	select {
	case <-s.woken:
	case <-t.stop:
	case <-expired:
	}
}

func (s *sleeper) wake() {
	s.t.asleep.wake(func(other *sleeper) bool { return other == s })
}

func (s *sleeper) awake() bool {
	select {
	case <-s.woken:
		return true
	default:
		return false
	}
}

// wake wakes the links that match. It calls match with the lock held.
func (l *sleepers) wake(match func(*sleeper) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = slices.DeleteFunc(l.all, func(s *sleeper) bool {
		if !match(s) {
			return false
		}
		close(s.woken)
		return true
	})
}

// appending wakes the links to responsive followers, because the log grows to an index.
func (l *sleepers) appending(index uint64) {
	l.mu.Lock()
	l.last = index
	l.mu.Unlock()
	l.wake(func(s *sleeper) bool { return s.renew != nil })
}

// endsAfter reports whether the log has grown beyond an index.
func (l *sleepers) endsAfter(index uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last > index
}

// awaitAwake blocks the heartbeats of a term to a follower while its link sleeps.
func (l *sleepers) awaitAwake(to kv.ServerID, term uint64) {
	var woken chan struct{}
	l.mu.Lock()
	for _, s := range l.all {
		if s.beat.To == to && s.beat.Term == term {
			woken = s.woken
		}
	}
	l.mu.Unlock()
	if woken != nil {
		<-woken
	}
}

// Beats sends the heartbeats of a node's sleeping links.
type Beats struct {
	mesh     peer.Mesh
	timeout  time.Duration
	lateness func(kv.NodeID) time.Duration
	enabled  func() bool

	mu     sync.Mutex
	asleep map[kv.NodeID][]*sleeper // may have some that have woken since the last Send
}

// NewBeats returns Beats. Links sleep only while enabled returns true.
func NewBeats(mesh peer.Mesh, timeout time.Duration, lateness func(kv.NodeID) time.Duration, enabled func() bool) *Beats {
	return &Beats{mesh: mesh, timeout: timeout, lateness: lateness, enabled: enabled, asleep: map[kv.NodeID][]*sleeper{}}
}

func (b *Beats) allowSleep() bool { return b != nil && b.enabled != nil && b.enabled() }

func (b *Beats) add(s *sleeper) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asleep[s.beat.To.Node] = append(b.asleep[s.beat.To.Node], s)
}

// Send sends one round of beats. Call it twice in each heartbeat timeout.
func (b *Beats) Send() {
	b.mu.Lock()
	due := make(map[kv.NodeID][]*sleeper, len(b.asleep))
	for node, all := range b.asleep {
		if all = slices.DeleteFunc(all, (*sleeper).awake); len(all) == 0 {
			delete(b.asleep, node)
			continue
		}
		b.asleep[node], due[node] = all, slices.Clone(all)
	}
	b.mu.Unlock()
	for node, all := range due {
		all = slices.DeleteFunc(all, func(s *sleeper) bool {
			if !s.t.leads(s.beat.Term) {
				s.wake()
				return true
			}
			return s.t.maySend(node) != nil
		})
		for batch := range slices.Chunk(all, wire.BeatsMax) {
			b.send(node, batch)
		}
	}
}

func (b *Beats) send(to kv.NodeID, batch []*sleeper) {
	req := append(make([]byte, 0, 1+8*len(batch)), wire.Format)
	for _, s := range batch {
		req = wire.AppendBeat(req, s.beat)
	}
	deadline := time.Now().Add(b.timeout + wire.Allowance(b.mesh, to) + b.lateness(to))
	b.mesh.Send(to, wire.MethodBeats, req, deadline, func(resp []byte, err error) {
		if err != nil && kv.CodeOf(err) != kv.CodeInvalid {
			return // the links sleep on, and a leader without a majority steps down
		}
		in := wire.NewReader(resp)
		in.Format()
		for _, s := range batch {
			if accepted := in.Bool(); !accepted || s.renew == nil || !s.renew() {
				s.wake()
			}
		}
	})
}
