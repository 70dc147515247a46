package admission

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// overShards spreads the requests of a token over 20 shards and 50 addresses.
func overShards(token string) func(int) Request {
	return func(i int) Request {
		return Request{Sender: Sender{Token: token, Address: fmt.Sprint(i % 50)}, Cost: 1, Shard: kv.ShardID(1 + i/50%20)}
	}
}

func TestRequestsForOneShardGoTogether(t *testing.T) {
	for _, c := range []struct {
		sheds bool
		turns int
	}{{true, 20}, {false, 400}} {
		var root flow
		now := time.Now()
		for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(400) {
			w := &waiter{cost: 1, shard: kv.ShardID(1 + i%20)}
			root.add(Sender{Address: fmt.Sprint(i / 8)}, c.sheds, w, now)
			w.flow.sheds = c.sheds
		}
		turns := 0
		for ; len(root.children) > 0; turns++ {
			first := root.next(now)
			for w := range first.sameShardBatch(now) {
				if w.remove(); w.shard != first.shard {
					t.Fatalf("shard %d goes with shard %d", w.shard, first.shard)
				}
			}
		}
		if turns != c.turns {
			t.Errorf("shedding %t: %d turns, want %d", c.sheds, turns, c.turns)
		}
	}
}

func TestBatchGainsNoShare(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		together, alone := n.send(8*capacity, overShards("a"), n.write), n.send(8*capacity, from(Sender{Token: "b"}), n.write)
		time.Sleep(20 * time.Second)
		if a, b := together.served.Load(), alone.served.Load(); a > b*5/4 || b > a*5/4 {
			t.Errorf("one token had %d, the other %d", a, b)
		}
	})
}

func TestStaleRequestsGoLast(t *testing.T) {
	var root flow
	now := time.Now()
	add := func(address string, staleIn time.Duration) {
		w := &waiter{cost: 1, staleAt: now.Add(staleIn)}
		root.add(Sender{Address: address}, true, w, now)
		w.flow.sheds = true
	}
	for _, address := range []string{"a", "b", "c"} {
		add(address, -time.Second)
	}
	add("b", time.Second)
	if w := root.next(now); stale(w.at, now) {
		t.Errorf("a stale request of %s goes before a fresh one", w.flow.name)
	}
}

// refuse has so many requests wait at a blocked queue, and returns for how long.
func refuse(t *testing.T, n *node, count int, r Request) time.Duration {
	began := time.Now()
	var all sync.WaitGroup
	for range count {
		all.Go(func() {
			if _, err := n.Enter(n.ctx, r); err == nil {
				t.Error("a request was admitted")
			}
		})
	}
	all.Wait()
	n.reading.Store(nil) // the blocked sample must not count as a delay
	return time.Since(began)
}

func TestWaitFollowsThePatienceOfClients(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		block(n, Request{})
		refuse(t, n, 1, Request{})
		for _, patience := range []time.Duration{time.Minute, time.Second, time.Millisecond} {
			var waited time.Duration
			for range 100 {
				waited = refuse(t, n, 1, Request{})
				n.NoteRefusal(waited > patience)
			}
			if want := min(max(patience, waitMin), waitMax); (waited - want).Abs() > waitShorter {
				t.Errorf("clients that leave after %s wait for %s, want %s", patience, waited, want)
			}
		}
		time.Sleep(2 * forgetAfter)
		if waited := refuse(t, n, 1, Request{}); waited != WaitFirst {
			t.Errorf("the next burst waits for %s", waited)
		}
	})
}

func TestNewConnectionsOfAFloodAreRefusedSooner(t *testing.T) {
	for waiting, want := range map[int]time.Duration{1: WaitFirst, 2: WaitFirst / 2} {
		onNode(t, func(t *testing.T, n *node) {
			block(n, Request{})
			refuse(t, n, waiting, Request{})
			if waited := refuse(t, n, 1, Request{Connected: true}); waited != want {
				t.Errorf("after %d refusals at once it waits for %s, want %s", waiting, waited, want)
			}
		})
	}
}

func TestQuietSendersHaveAReserve(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		flood, quiet := Request{Cost: 1}, Request{Sender: Sender{Token: "quiet"}, Cost: 1}
		block(n, flood)
		refuse(t, n, 2, flood)
		refuse(t, n, 2, flood)
		for i := range 2 * reserveMax {
			ticket, err := n.Enter(n.ctx, quiet)
			if err != nil {
				t.Fatalf("request %d: %v", i, err)
			}
			if i < reserveMax {
				ticket.Leave(true)
			}
		}
		refuse(t, n, 1, quiet)
	})
}

func TestPressureLastsWhileTheProcessorIsSaturated(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		var pressed atomic.Bool
		n.pressure = pressed.Store
		for range capacity { // a burst that has to wait
			n.clients.Go(func() {
				ticket, _ := n.Enter(n.ctx, Request{Cost: 1})
				n.write()
				ticket.Leave(true)
			})
		}
		n.send(10, from(Sender{}), n.write)
		time.Sleep(3 * pressureKept)
		if !pressed.Load() || n.Crowded() {
			t.Errorf("pressed: %t, crowded: %t", pressed.Load(), n.Crowded())
		}
	})
}

// The relief costs memory.
func TestFullyUsedNodeThatKeepsUpReportsNoPressure(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		var pressed atomic.Bool
		n.pressure = pressed.Store
		n.send(120, from(Sender{}), func() { n.compute(200 * time.Microsecond) })
		time.Sleep(2 * time.Second)
		if s := n.Status(); pressed.Load() || s.Waited == 0 || s.Delay < delayBusy {
			t.Errorf("pressed: %t, with %+v", pressed.Load(), s)
		}
	})
}

func TestNodeForwardsLittleMoreThanOthersServe(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		var atLeader, served, refused atomic.Int64
		n.send(1000, from(Sender{}), func() {
			room := atLeader.Add(1) <= 100
			if !room {
				atLeader.Add(-1)
			}
			if time.Sleep(300 * time.Millisecond); room {
				atLeader.Add(-1)
				served.Add(1)
			} else {
				n.Lacks(LackPeers)
				refused.Add(1)
			}
		})
		time.Sleep(10 * time.Second)
		served.Store(0)
		refused.Store(0)
		time.Sleep(10 * time.Second)
		if served.Load() < 2500 || refused.Load() > served.Load()/2 {
			t.Errorf("the leader has served %d requests of 3333 that it could, and refused %d", served.Load(), refused.Load())
		}
	})
}

// The requests that finish first after a change of the limit are the fast ones.
func TestFastRequestsDoNotUndoALoweredLimit(t *testing.T) {
	l, now := newLimiter(2), time.Now()
	l.resume(now)
	l.lower(now, 0.5)
	for range time.Second / sampleEvery {
		now = now.Add(sampleEvery)
		l.finish(sampleEvery / 2)
		l.shed += 10
		l.sample(now, delayMax/2, true)
	}
	if l.limit <= l.least || l.limit > 4*l.least {
		t.Errorf("the limit has gone from %.0f to %.0f in a second", l.least, l.limit)
	}
}
