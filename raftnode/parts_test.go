package raftnode

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/quorate-db/quorate/kv"
)

// Whatever the clock does and whichever entries are lost, the machine does not reject entries that
// follow its state. A version deviates from the clock only if an earlier one already did.
func TestVersionsFitTheMachine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newTestMachine(nil)
		var v versions
		index, term, now := uint64(0), uint64(1), int64(1<<40)
		apply := func(s kv.Stamp, commands []kv.EntryCommand) bool {
			index++
			out, err := m.Apply([]kv.Entry{{Index: index, Term: term, Stamp: s, Commands: commands}})
			if err != nil {
				t.Fatal(err)
			}
			return !out[0].Rejected
		}
		begin := func() {
			apply(firstStamp(term, now), nil)
			v = versions{}
			v.learn(term, m.Applied())
		}
		begin()
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			now = max(1, now+rapid.Int64Range(-10_000, 10_000).Draw(t, "clock"))
			if rapid.IntRange(0, 9).Draw(t, "leader") == 0 {
				term++
				begin()
				continue
			}
			n := rapid.Uint32Range(0, 5).Draw(t, "versions")
			before := m.Applied()
			after := kv.VersionAt(rapid.SampledFrom([]int64{0, 0, 0, now - 5000, now + 3, now + 5000}).Draw(t, "after"))
			s, raise := v.stamp(now, uint64(n), after)
			if raise != 0 {
				apply(kv.Stamp{Term: term, Ceiling: raise, NowMs: now}, nil)
			}
			if !apply(s, []kv.EntryCommand{{Data: []byte("a=b"), Versions: max(n, 1)}}) {
				t.Fatalf("rejected: stamp %+v, raise %d, machine %+v", s, raise, before)
			}
			if s.Version <= after || s.Version > max(kv.VersionAt(now), before.LastVersion+1, before.Ceiling+1, after+1) {
				t.Fatalf("version %d, want one after %d that is not ahead of the clock %d and of what was applied", s.Version, after, kv.VersionAt(now))
			}
		}
	})
}

// firstStamp is the stamp of the first entry of a leader's term (tryStartTerm).
func firstStamp(term uint64, now int64) kv.Stamp {
	return kv.Stamp{Term: term, Ceiling: kv.VersionAt(now) + ceilingWindow, NowMs: now}
}

// Quick successive failovers do not accumulate clock drift: each new leader starts above the old
// ceiling, which is ahead of the clock by at most the window, plus one step for each failover.
func TestQuickFailoversDoNotAddUp(t *testing.T) {
	const failovers = 10
	m := newTestMachine(nil)
	var v versions
	now, index := int64(1<<40), uint64(0)
	apply := func(term uint64, s kv.Stamp, commands []kv.EntryCommand) {
		t.Helper()
		index++
		if out, err := m.Apply([]kv.Entry{{Index: index, Term: term, Stamp: s, Commands: commands}}); err != nil || out[0].Rejected {
			t.Fatal(out, err)
		}
	}
	for term := uint64(1); term <= failovers; term++ {
		apply(term, firstStamp(term, now), nil)
		v.learn(term, m.Applied())
		for range 5 {
			now++
			s, raise := v.stamp(now, 1, 0)
			if raise != 0 {
				apply(term, kv.Stamp{Term: term, Ceiling: raise, NowMs: now}, nil)
			}
			apply(term, s, []kv.EntryCommand{{Data: []byte("a=b"), Versions: 1}})
			if ahead := s.Version.Millis() - now; ahead > ceilingWindowMs+int64(term)*(ceilingStepMs+1) {
				t.Fatalf("after %d failovers versions are %d ms ahead of the clock", term-1, ahead)
			}
		}
	}
}

func TestBoundedClock(t *testing.T) {
	for _, tc := range []struct {
		own    int64
		others []int64
		want   int64
	}{
		{100, nil, 100},                       // no others
		{5000, []int64{100, 110}, 1110},       // ahead: the median is 110
		{100, []int64{5000, 6000}, 4000},      // behind: the median is 5000
		{5000, []int64{100}, 1100},            // two: the lower one
		{5000, []int64{4900, 5100}, 5000},     // within the limit
		{100, []int64{9000, 100, 90, 1}, 100}, // one clock is far off
	} {
		if got := boundedMs(tc.own, 1000, append([]int64{tc.own}, tc.others...)); got != tc.want {
			t.Errorf("own %d, others %v: got %d, want %d", tc.own, tc.others, got, tc.want)
		}
	}
}

func TestClockSamplesAge(t *testing.T) {
	c := clocks{samples: map[kv.NodeID]clockSample{}}
	start := time.Now()
	c.learn(2, 1000, start, start.Add(20*time.Millisecond))
	members := []kv.Member{
		{ID: kv.ServerID{Node: 1, Shard: 2, Incarnation: 1}, Voter: true},
		{ID: kv.ServerID{Node: 2, Shard: 2, Incarnation: 1}, Voter: true},
		{ID: kv.ServerID{Node: 3, Shard: 2, Incarnation: 1}, Voter: true},
	}
	if got := c.append(nil, 1, members, start.Add(510*time.Millisecond)); len(got) != 1 || got[0] != 1500 {
		t.Fatalf("got %v, want [1500]", got)
	}
	if got := c.append(nil, 1, members, start.Add(time.Minute)); len(got) != 0 {
		t.Fatalf("an old sample was used: %v", got)
	}
}

// Three callers were answered together. The next entry waits until all of them are back, or for as
// long as the last one took.
func TestQueueWaitsForTheSameCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &queue{wake: make(chan struct{}, 1)}
		push := func(n int) {
			for range n {
				q.push(&proposal{answer: make(chan proposed, 1)})
			}
		}
		answer := func() {
			q.expect(3, time.Millisecond)
			q.finish()
			<-q.wake
		}
		push(3)
		<-q.wake
		q.take()
		answer()
		push(2)
		if got := q.take(); got != nil {
			t.Fatalf("%d commands went without the others", len(got))
		}
		push(1)
		<-q.wake
		if got := len(q.take()); got != 3 {
			t.Fatalf("%d commands in the entry, want 3", got)
		}
		answer()
		push(1)
		began := time.Now()
		<-q.wake // the others do not come
		if got, took := len(q.take()), time.Since(began); got != 1 || took != time.Millisecond {
			t.Fatalf("%d commands after %s, want 1 after 1ms", got, took)
		}
	})
}

func TestQueueReportsABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &queue{wake: make(chan struct{}, 1)}
		for range 3 {
			q.push(&proposal{command: kv.EntryCommand{Data: make([]byte, kv.EntryGroupBytesMax)}})
		}
		for i, want := range []bool{false, true, false} { // the third entry takes all that is left
			q.take()
			if q.backlogged() != want {
				t.Errorf("after entry %d: backlogged is not %t", i+1, want)
			}
			time.Sleep(2 * backlogAfter)
			q.finish()
		}
	})
}

func TestQueueGroups(t *testing.T) {
	q := &queue{wake: make(chan struct{}, 1)}
	push := func(n, size int) {
		for range n {
			q.push(&proposal{command: kv.EntryCommand{Data: make([]byte, size)}, answer: make(chan proposed, 1)})
		}
	}
	push(kv.EntryCommandsMax+5, 1)
	if got := len(q.take()); got != kv.EntryCommandsMax {
		t.Fatalf("%d commands in an entry", got)
	}
	if got := q.take(); got != nil {
		t.Fatalf("%d commands were proposed while an entry was in flight", len(got))
	}
	q.finish()
	if got := len(q.take()); got != 5 {
		t.Fatalf("%d commands in the second entry", got)
	}
	q.finish()
	push(3, kv.EntryGroupBytesMax-10)
	group := q.take()
	if len(group) != 1 {
		t.Fatalf("%d large commands are in one entry", len(group))
	}
	if next := q.take(); len(next) != 1 { // enough commands are waiting for a second entry
		t.Fatalf("%d in the second entry", len(next))
	}
	q.finish()
	group[0].state.Store(proposalLeft) // its caller has gone
	q.putBack(group)
	if len(q.waiting) != 1 {
		t.Fatalf("%d are waiting", len(q.waiting))
	}
	q.finish()
	q.failAll(errors.New("no"))
	if q.bytes != 0 || len(q.waiting) != 0 || q.inFlight != 0 {
		t.Fatalf("left: %d bytes, %d waiting, %d in flight", q.bytes, len(q.waiting), q.inFlight)
	}
}
