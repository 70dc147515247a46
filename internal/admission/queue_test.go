package admission

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// node is a queue in front of one processor, which serves goroutines in their order, on virtual time.
type node struct {
	*Queue
	cpu      chan struct{}
	delayMax atomic.Int64 // the longest wait for the processor

	ctx     context.Context
	clients sync.WaitGroup
}

// onNode runs a test, and ends the node's clients afterwards.
func onNode(t *testing.T, test func(*testing.T, *node)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		n := &node{Queue: New(nil), cpu: make(chan struct{}, 1), ctx: ctx}
		n.limiter, n.yield = newLimiter(2), func() { n.compute(0) }
		test(t, n)
		stop()
		n.clients.Wait()
		n.Close()
	})
}

func (n *node) compute(d time.Duration) {
	asked := time.Now()
	n.cpu <- struct{}{}
	n.delayMax.Store(max(n.delayMax.Load(), int64(time.Since(asked))))
	time.Sleep(d)
	<-n.cpu
}

// capacity is how many calls of write the processor serves in a second.
const capacity = 125

// write needs the processor before and after it waits for a disk.
func (n *node) write() {
	n.compute(time.Second / capacity / 2)
	time.Sleep(5 * time.Millisecond)
	n.compute(time.Second / capacity / 2)
}

// results counts what clients have seen.
type results struct{ served, late, refused, slowest atomic.Int64 }

// send starts clients that give up after two seconds, and pause after a failure.
func (n *node) send(clients int, request func(client int) Request, work func()) *results {
	out := &results{}
	for i := range clients {
		n.clients.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(i)))
			for n.ctx.Err() == nil {
				began := time.Now()
				ctx, leave := context.WithCancel(n.ctx)
				patience := time.AfterFunc(2*time.Second, leave)
				ticket, err := n.Enter(ctx, request(i))
				if err == nil {
					work()
					ticket.Leave(true)
				}
				inTime := patience.Stop()
				leave()
				out.slowest.Store(max(out.slowest.Load(), int64(time.Since(began))))
				switch {
				case !inTime:
					out.late.Add(1)
				case err != nil:
					out.refused.Add(1)
				default:
					out.served.Add(1)
					continue
				}
				time.Sleep(time.Second/2 + time.Duration(random.Int64N(int64(time.Second))))
			}
		})
	}
	return out
}

func from(s Sender) func(int) Request {
	return func(int) Request { return Request{Sender: s, Cost: 1} }
}

// fromMany gives each client its own address.
func fromMany(s Sender) func(int) Request {
	return func(i int) Request {
		own := s
		own.Address = fmt.Sprint("10.0.0.", i)
		return Request{Sender: own, Cost: 1}
	}
}

// rate returns how many requests are served in a second, once the queue has settled.
func (r *results) rate() int64 {
	time.Sleep(5 * time.Second)
	before := r.served.Load()
	time.Sleep(5 * time.Second)
	return (r.served.Load() - before) / 5
}

func TestRateHoldsUnderOverload(t *testing.T) {
	for name, request := range map[string]func(int) Request{
		"one address":                from(Sender{}),
		"many addresses":             fromMany(Sender{}),
		"patient":                    from(Sender{Patient: true}),
		"large":                      from(Sender{Lane: LaneLarge}),
		"large, from many addresses": fromMany(Sender{Lane: LaneLarge}),
		"handshakes":                 from(Sender{Lane: LaneHandshake}),
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(t *testing.T, n *node) {
				if rate := n.send(10*capacity, request, n.write).rate(); rate < capacity*85/100 {
					t.Errorf("%d requests a second are served, of %d that could be", rate, capacity)
				}
				if delay := time.Duration(n.delayMax.Load()); delay > time.Second/2 {
					t.Errorf("a heartbeat would have waited %s for the processor", delay)
				}
			})
		})
	}
}

func TestBurstWaitsAndIsNotRefused(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		var burst sync.WaitGroup
		var pressed atomic.Bool
		n.pressure = pressed.Store
		for range capacity {
			burst.Go(func() {
				ticket, err := n.Enter(n.ctx, Request{Cost: 1})
				if err != nil {
					t.Error(err)
					return
				}
				n.write()
				ticket.Leave(true)
			})
		}
		burst.Wait()
		if !pressed.Load() {
			t.Error("no pressure was reported")
		}
		time.Sleep(pressureKept + 2*epoch)
		if s := n.Status(); s.Waited == 0 || s.Running+s.Waiting != 0 || s.Overload != nil || pressed.Load() || !n.due.IsZero() {
			t.Errorf("after the burst: %+v, and the next sample is due at %s", s, n.due)
		}
	})
}

func TestFloodHarmsItsSenderFirst(t *testing.T) {
	for name, c := range map[string]struct {
		flood func(int) Request
		quiet Sender
		want  Overload
	}{
		"token":    {fromMany(Sender{Token: "batch"}), Sender{Token: "web", Address: "10.0.0.1"}, Overload{Token: Share{Name: "batch"}}},
		"keyspace": {fromMany(Sender{Keyspace: "k8s"}), Sender{Keyspace: "dns", Address: "10.0.0.1"}, Overload{Keyspace: Share{Name: "k8s"}}},
		"address":  {from(Sender{Address: "10.0.0.1"}), Sender{Address: "10.0.0.2"}, Overload{Address: Share{Name: "10.0.0.1"}}},
		"renewals": {from(Sender{}), Sender{Lane: LaneUrgent}, Overload{}},
		"addresses": {
			func(i int) Request { return Request{Sender: Sender{Address: fmt.Sprint(i % 100)}, Cost: 1} }, Sender{Address: "quiet"}, Overload{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(t *testing.T, n *node) {
				flood := n.send(10*capacity, c.flood, n.write)
				time.Sleep(3 * time.Second)
				quiet := n.send(1, from(c.quiet), n.write)
				time.Sleep(10 * time.Second)
				if slowest := time.Duration(quiet.slowest.Load()); quiet.refused.Load() > 0 || slowest > time.Second || quiet.served.Load() < 10 {
					t.Errorf("quiet client: %d served, %d refused, the slowest in %s", quiet.served.Load(), quiet.refused.Load(), slowest)
				}
				o := n.Status().Overload
				if o == nil || o.Lack != LackCPU || o.Refused == 0 || flood.refused.Load() == 0 {
					t.Fatalf("overload: %+v", o)
				}
				for got, want := range map[*Share]Share{&o.Token: c.want.Token, &o.Keyspace: c.want.Keyspace, &o.Address: c.want.Address} {
					if want.Name != "" && (got.Name != want.Name || got.Percent < 90) {
						t.Errorf("the greatest sender is %+v, want %s", *got, want.Name)
					}
				}
			})
		})
	}
}

// A read needs the processor once, so a flood of reads would keep it far busier than a write can bear.
func TestQuietWriterBesideAFloodOfReads(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		n.send(10*capacity, from(Sender{Address: "flood"}), func() { n.compute(time.Millisecond) })
		write := func() {
			for range 10 {
				n.compute(0)
			}
		}
		n.send(1, from(Sender{Address: "quiet"}), write)
		time.Sleep(10 * time.Second)
		quiet := n.send(1, from(Sender{Address: "quiet"}), write)
		time.Sleep(10 * time.Second)
		if slowest := time.Duration(quiet.slowest.Load()); slowest > 800*time.Millisecond || quiet.served.Load() < 10 {
			t.Errorf("%d served, the slowest in %s", quiet.served.Load(), slowest)
		}
	})
}

func TestSendersShareByCost(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		small := n.send(4*capacity, from(Sender{Token: "gets"}), n.write)
		scans := n.send(4*capacity, func(int) Request { return Request{Sender: Sender{Token: "scans"}, Cost: CostScan} }, func() {
			n.compute(CostScan * time.Second / capacity)
		})
		time.Sleep(10 * time.Second)
		if a, b := small.served.Load(), CostScan*scans.served.Load(); a > b*5/4 || b > a*5/4 {
			t.Errorf("one token had %d, the other %d", a, b)
		}
	})
}

func TestWaitingForOthersIsNoOverload(t *testing.T) {
	t.Run("a distant majority", func(t *testing.T) {
		onNode(t, func(t *testing.T, n *node) {
			got := n.send(1000, from(Sender{}), func() { time.Sleep(time.Second) })
			if rate := got.rate(); rate < 950 || got.refused.Load() > 0 {
				t.Errorf("%d requests a second, %d refused", rate, got.refused.Load())
			}
		})
	})
	t.Run("a shard without a leader", func(t *testing.T) {
		onNode(t, func(t *testing.T, n *node) {
			n.send(1000, from(Sender{}), func() { time.Sleep(5 * time.Second) })
			healthy := n.send(20, from(Sender{}), n.write)
			if rate := healthy.rate(); rate < capacity*2/3 || healthy.refused.Load() > 0 {
				t.Errorf("other shards serve %d requests a second, %d refused", rate, healthy.refused.Load())
			}
		})
	})
}

func TestBacklogOfALogLimitsToo(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		disk := make(chan struct{}, 1)
		got := n.send(10*capacity, from(Sender{}), func() {
			asked := time.Now()
			disk <- struct{}{}
			if time.Since(asked) > 100*time.Millisecond {
				n.Lacks(LackLog)
			}
			time.Sleep(time.Second / capacity)
			<-disk
		})
		got.rate() // the first seconds admit too much
		if rate, o := got.rate(), n.Status().Overload; rate < capacity*2/3 || o == nil || o.Lack != LackLog {
			t.Errorf("%d requests a second; overload: %+v", rate, o)
		}
	})
}

// block keeps a queue from admitting anything in the line of a request.
func block(n *node, r Request) {
	n.yield = func() { <-n.ctx.Done() }
	r.Cost = limitMax
	n.TryEnter(r)
}

func TestHowLongARequestWaits(t *testing.T) {
	const timeout = 10 * time.Second
	for name, c := range map[string]struct {
		request Request
		timeout time.Duration
		leaves  time.Duration
		waits   time.Duration
		why     Reason
	}{
		"ordinary":       {Request{}, timeout, timeout, WaitFirst, ReasonWait},
		"short deadline": {Request{}, time.Second, timeout, time.Second / 2, ReasonDeadline},
		"client leaves":  {Request{}, timeout, time.Second, time.Second, ReasonLeft},
		"patient":        {Request{Sender: Sender{Patient: true}}, timeout, timeout, timeout - serviceMax, ReasonDeadline},
		"upload":         {Request{Sender: Sender{Lane: LaneLarge}}, timeout, timeout, timeout - serviceMax, ReasonDeadline},
		"renewal":        {Request{Sender: Sender{Lane: LaneUrgent}}, timeout, timeout, timeout - serviceMax, ReasonDeadline},
		"forwarded":      {Request{Sender: Sender{Lane: LaneLarge}, Forwarded: true}, timeout, timeout, forwardedWait, ReasonWait},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(t *testing.T, n *node) {
				block(n, c.request)
				ctx, leave := context.WithTimeout(n.ctx, c.timeout)
				defer time.AfterFunc(c.leaves, leave).Stop()
				defer leave()
				began := time.Now()
				_, err := n.Enter(ctx, c.request)
				if kv.CodeOf(err) != kv.CodeOverloaded || kv.OutcomeOf(err) != kv.OutcomeNotApplied || time.Since(began) != c.waits {
					t.Errorf("after %s, want %s: %v", time.Since(began), c.waits, err)
				}
				if s := n.Status(); s.Refused[c.why] != 1 || s.Waiting != 0 || s.Overload == nil {
					t.Errorf("status: %+v", s)
				}
				time.Sleep(overloadKept + 1)
				if o := n.Status().Overload; o != nil {
					t.Errorf("still overloaded: %+v", o)
				}
			})
		})
	}
}

func TestLateNodeRefusesSooner(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{
		100 * time.Millisecond: WaitFirst - timing.WaitsPerRefusal*100*time.Millisecond,
		time.Second:            WaitFirst * 2 / 3,
	} {
		onNode(t, func(t *testing.T, n *node) {
			block(n, Request{})
			n.reading.Store(&reading{delay: delay, due: time.Now()})
			began := time.Now()
			if _, err := n.Enter(n.ctx, Request{}); err == nil || time.Since(began) != want {
				t.Errorf("with a delay of %s: after %s, want %s: %v", delay, time.Since(began), want, err)
			}
		})
	}
}

func TestForwardedRequestsDoNotWaitForOwnOnes(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		block(n, Request{})
		if _, ok := n.TryEnter(Request{Cost: 1, Forwarded: true}); !ok {
			t.Error("it has to wait")
		}
	})
}

// fill admits small requests until the next one would have to wait, and returns their number.
func (n *node) fill(forwarded bool) int {
	for admitted := 0; ; admitted++ {
		if _, ok := n.TryEnter(Request{Cost: 1, Forwarded: forwarded}); !ok {
			return admitted
		}
	}
}

func TestMoreForwardedRequestsRunThanDirectOnes(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		if direct, forwarded := n.fill(false), n.fill(true); forwarded < 2*direct {
			t.Errorf("%d forwarded requests run, and %d direct ones", forwarded, direct)
		}
	})
}

func TestQuietSenderHasAReserveDuringAFlood(t *testing.T) {
	onNode(t, func(t *testing.T, n *node) {
		enter := func(token string) (Ticket, error) {
			return n.Enter(n.ctx, Request{Sender: Sender{Token: token}, Cost: 1, Deadline: time.Now().Add(epoch / 10)})
		}
		n.TryEnter(Request{Cost: 1 << 30})
		for range 3 {
			n.clients.Go(func() { _, _ = enter("flood") })
		}
		n.clients.Wait()
		if _, err := enter("flood"); err == nil {
			t.Fatal("the flood has used the reserve")
		}
		ticket, err := enter("quiet")
		if err != nil || ticket.Waited > 0 {
			t.Fatalf("the quiet sender has waited %s: %v", ticket.Waited, err)
		}
		ticket.Leave(true)
		for i := range reserveMax + 1 {
			if _, err := enter("quiet"); (err == nil) != (i < reserveMax) {
				t.Errorf("with %d requests in the reserve: %v", i, err)
			}
		}
	})
}
