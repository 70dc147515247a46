package router

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// newWideCluster returns a cluster of three nodes and three shards that begin at "", "h" and "p",
// with real state machines, in which transactions over several shards are switched on.
func newWideCluster(tb testing.TB) *cluster {
	c := newCluster(tb, 3, "h", "p")
	c.useStores()
	c.transactions.Store(true)
	return c
}

// tend does what leaders do now and then: resolve locks, and forget decisions.
func (c *cluster) tend() {
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		for shard, s := range c.shardsLedBy(id) {
			var locks, decisions []*kvpb.Attempt
			c.locked(func() { locks, decisions = s.open(c.tb) })
			c.router(id).Resolve(locks)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			gone := c.router(id).Forgettable(ctx, decisions)
			cancel()
			c.locked(func() {
				if len(gone) > 0 && c.shards[shard] == s {
					s.forget(c.tb, gone)
				}
			})
		}
	}
}

// open returns the locks and decisions of a shard.
func (s *shard) open(tb testing.TB) (locks, decisions []*kvpb.Attempt) {
	if s.stored != nil {
		return s.stored.open(tb)
	}
	return s.machine.txns.left(s.desc)
}

func (s *shard) forget(tb testing.TB, decisions []*kvpb.Attempt) {
	if s.stored != nil {
		s.stored.forget(tb, decisions, time.Now().UnixMilli())
		return
	}
	for _, a := range decisions {
		delete(s.machine.txns.decisions, attemptOf(a.Id))
	}
}

func (c *cluster) shardsLedBy(node kv.NodeID) map[kv.ShardID]*shard {
	c.mu.Lock()
	defer c.mu.Unlock()
	led := map[kv.ShardID]*shard{}
	for id, s := range c.shards {
		if s.leader == node && !c.nodes[node].down {
			led[id] = s
		}
	}
	return led
}

// settled waits until no lock and no decision is left.
func (c *cluster) settled() {
	c.tb.Helper()
	for range 100 {
		c.tend()
		time.Sleep(time.Second)
		left := 0
		c.locked(func() {
			for _, s := range c.shards {
				locks, decisions := s.open(c.tb)
				left += len(locks) + len(decisions)
			}
		})
		if left == 0 {
			return
		}
	}
	c.locked(func() {
		for id, s := range c.shards {
			locks, decisions := s.open(c.tb)
			c.tb.Errorf("shard %d of %v (leader %d) has the locks %v and the decisions %v", id, s.desc, s.leader, locks, decisions)
		}
	})
}

func TestTransactionOverShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWideCluster(t)
		c.mustPut("k")
		for node := kv.NodeID(1); node <= 3; node++ {
			w, err := c.router(node).Txn(context.Background(), both("a", "k2", "z"), nil)
			if err != nil || !w.Result.Succeeded || w.Result.Version == 0 {
				t.Fatalf("%+v, %v", w, err)
			}
			for i, key := range []string{"a", "k2", "z"} {
				got, err := c.router(1).Get(context.Background(), []byte(key), kv.ReadOptions{})
				if err != nil || string(got.Item.GetValue()) != strconv.Itoa(int(node)) || got.Item.Version != w.Result.Version {
					t.Fatalf("%s: %+v, %v; the transaction wrote version %d", key, got, err, w.Result.Version)
				}
				if n := w.Result.Ops[i].Number; n != int64(node) {
					t.Errorf("%s counts %d", key, n)
				}
			}
		}
		exists := &kvpb.Guard{Key: []byte("k"), Kind: kvpb.GuardKind_GUARD_EXISTS}
		absent := &kvpb.Guard{Key: []byte("z"), Kind: kvpb.GuardKind_GUARD_ABSENT}
		failed := &kvpb.Txn{Guards: []*kvpb.Guard{exists, absent}, Then: put("a", "no").Then}
		w, err := c.router(1).Txn(context.Background(), failed, nil)
		if err != nil || w.Result.Status != kvpb.Status_STATUS_CONDITION_FAILED || w.Result.FailedGuard != 1 {
			t.Errorf("%+v, %v", w, err)
		}
		failed.Otherwise = []*kvpb.Op{{Kind: kvpb.OpKind_OP_DELETE, Key: []byte("z")}}
		if w, err = c.router(2).Txn(context.Background(), failed, nil); err != nil || w.Result.Succeeded || w.Result.Ops[0].Deleted != 1 {
			t.Errorf("%+v, %v", w, err)
		}
		if got, _ := c.mustGet(3, "z", kv.ReadOptions{}); got != "" {
			t.Errorf("z is %q", got)
		}
		if _, err := c.router(1).Txn(context.Background(), &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_ADD, Key: []byte("k"), Delta: 1}, {Kind: kvpb.OpKind_OP_PUT, Key: []byte("a")}}}, nil); kv.CodeOf(err) != kv.CodeConflict {
			t.Errorf("adding to a text: %v", err)
		}
		c.settled()
	})
}

// TestTouchOverShards: touched keys keep their version and value, wherever they lie.
func TestTouchOverShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWideCluster(t)
		touch := &kvpb.Txn{}
		for _, key := range []string{"a", "k", "z"} {
			c.mustPut(key)
			touch.Then = append(touch.Then, &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte(key), TtlMs: 60_000})
		}
		w, err := c.router(1).Txn(context.Background(), touch, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i, op := range w.Result.Ops {
			got, err := c.router(2).Get(context.Background(), touch.Then[i].Key, kv.ReadOptions{})
			if err != nil || !op.Found || got.Item.GetVersion() != op.PreviousVersion || got.Item.ExpiresMs != op.ExpiresMs || len(got.Item.Value) == 0 {
				t.Errorf("%v, %v; touched: %v", got.Item, err, op)
			}
		}
		for i, got := range c.router(3).Batch(context.Background(), []*kvpb.Txn{{Then: touch.Then[:1]}, {Then: touch.Then[1:2]}, add("n", 1)}, nil) {
			if got.Err != nil || got.Written.Result.Status != kvpb.Status_STATUS_OK {
				t.Errorf("batch: %d: %+v", i, got)
			}
		}
		c.settled()
	})
}

// TestQuantities sells 20 pieces to 30 buyers at once. The orders lie in the shard of the stock, and
// in another one.
func TestQuantities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWideCluster(t)
		buy := func(node kv.NodeID, order string) (kv.Written, error) {
			return c.router(node).Txn(context.Background(), &kvpb.Txn{
				Guards: []*kvpb.Guard{{Key: []byte("stock"), Kind: kvpb.GuardKind_GUARD_AT_LEAST, Bound: 1}},
				Then:   slices.Concat(add("stock", -1).Then, add(order, 1).Then),
			}, nil)
		}
		for _, order := range []string{"sold", "order"} {
			if _, err := c.router(1).Txn(context.Background(), put("stock", "20"), nil); err != nil {
				t.Fatal(err)
			}
			var buyers sync.WaitGroup
			var sold atomic.Int64
			for n := range 30 {
				buyers.Go(func() {
					w, err := buy(kv.NodeID(1+n%3), order)
					if err != nil {
						t.Error(err)
					} else if w.Result.Succeeded {
						sold.Add(1)
					}
				})
			}
			buyers.Wait()
			stock, _ := c.mustGet(1, "stock", kv.ReadOptions{})
			if orders, _ := c.mustGet(1, order, kv.ReadOptions{}); sold.Load() != 20 || stock != "0" || orders != "20" {
				t.Errorf("%d buyers succeeded; %s are left and %s ordered", sold.Load(), stock, orders)
			}
			if _, err := c.router(1).Txn(context.Background(), put("stock", "many"), nil); err != nil {
				t.Fatal(err)
			}
			if _, err := buy(2, order); kv.CodeOf(err) != kv.CodeConflict || kv.OutcomeOf(err) != kv.OutcomeNotApplied {
				t.Errorf("many: %v", err)
			}
			c.transactions.Store(false)
			if _, err := buy(3, order); kv.CodeOf(err) != kv.CodeUnavailable || kv.OutcomeOf(err) != kv.OutcomeNotApplied || !strings.Contains(err.Error(), "upgrade all nodes") {
				t.Errorf("with a node of an older release: %v", err)
			}
			c.transactions.Store(true)
		}
		c.settled()
	})
}

// crash stops a node: none of its messages arrives any more, and others lead its shards.
func (c *cluster) crashLocked(id kv.NodeID) {
	c.nodes[id].down = true
	for _, s := range c.shards {
		if s.leader == id {
			s.leader = id%3 + 1
		}
	}
}

// TestCoordinatorStops stops the coordinator before and after each message of a transaction over
// three shards. The transaction is then applied completely or not at all, also if its client sends
// it again to another node, and no lock is left.
func TestCoordinatorStops(t *testing.T) {
	const keys, messagesMax = 3, 40
	for _, again := range []bool{false, true} {
		for _, delivered := range []bool{false, true} {
			ended := false
			for n := 0; n < messagesMax && !ended; n++ {
				t.Run(fmt.Sprintf("message=%d,delivered=%v,again=%v", n, delivered, again), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { ended = stopCoordinator(t, n, delivered, again) })
				})
			}
			if !ended {
				t.Errorf("a transaction takes more than %d messages", messagesMax)
			}
		}
	}
}

// stopCoordinator stops node 1 at its n-th message. It reports whether the transaction took fewer.
func stopCoordinator(t *testing.T, n int, delivered, again bool) (fewer bool) {
	c := newWideCluster(t)
	for shard := kv.ShardID(2); shard <= 4; shard++ { // every message leaves the coordinator
		c.shards[shard].leader = kv.NodeID(2 + shard%2)
	}
	sent := 0
	c.fault = func(k call) fault {
		if k.from != 1 || k.method != methodForwardPropose {
			return deliver
		}
		if sent++; sent <= n {
			return deliver
		}
		c.crashLocked(1)
		if sent == n+1 && delivered {
			return loseAnswer
		}
		return loseAsk
	}
	id := &kvpb.RequestID{Hi: 1, Lo: 2, IssuedMs: time.Now().UnixMilli(), Fingerprint: 3}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_, err := c.router(1).Txn(ctx, both("a", "k", "z"), id)
	want := map[string]bool{"": err != nil, "1": true}
	if again {
		if _, err := c.router(2).Txn(context.Background(), both("a", "k", "z"), id); err != nil {
			t.Errorf("sent again: %s", describe(err))
		}
		want[""] = false
	}
	c.settled()
	first, _ := c.mustGet(2, "a", kv.ReadOptions{})
	for _, key := range []string{"k", "z"} {
		if got, _ := c.mustGet(2, key, kv.ReadOptions{}); got != first {
			t.Errorf("a counts %q, %s %q", first, key, got)
		}
	}
	if !want[first] {
		t.Errorf("counts %q after %v", first, err)
	}
	return sent <= n
}

// bank has accounts in three shards. Together they always hold nothing.
var bank = []string{"a", "b", "h", "i", "p", "q", "z"}

// transfer returns a transaction that moves 1 from one random account to another.
func transfer(rng *rand.Rand) *kvpb.Txn {
	from := rng.IntN(len(bank))
	to := (from + 1 + rng.IntN(len(bank)-1)) % len(bank)
	return &kvpb.Txn{Then: append(add(bank[from], -1).Then, add(bank[to], 1).Then...)}
}

// audit reads all accounts, in one transaction or one MultiGet.
func audit(ctx context.Context, t *testing.T, read func(context.Context, [][]byte, kv.ReadOptions) ([]kv.Reading, error)) error {
	var keys [][]byte
	for _, account := range bank {
		keys = append(keys, []byte(account))
	}
	readings, err := read(ctx, keys, kv.ReadOptions{})
	if err != nil {
		return err
	}
	sum := 0
	for _, r := range readings {
		balance, _ := strconv.Atoi(string(r.Item.GetValue()))
		sum += balance
	}
	if sum != 0 {
		t.Errorf("the accounts hold %d: %v", sum, readings)
	}
	return nil
}

// lockedReads reads keys in a transaction.
func lockedReads(r *Router) func(context.Context, [][]byte, kv.ReadOptions) ([]kv.Reading, error) {
	return func(ctx context.Context, keys [][]byte, _ kv.ReadOptions) ([]kv.Reading, error) {
		return r.readLocked(ctx, keys)
	}
}

// scanned reads all keys by a scan.
func scanned(r *Router) func(context.Context, [][]byte, kv.ReadOptions) ([]kv.Reading, error) {
	return func(ctx context.Context, _ [][]byte, opts kv.ReadOptions) (out []kv.Reading, err error) {
		page, err := r.Scan(ctx, kv.ScanRequest{Reverse: rand.IntN(2) == 0, Read: opts})
		for _, item := range page.Items {
			out = append(out, kv.Reading{Item: item})
		}
		return out, err
	}
}

// snapshot reads all keys page by page, while they change, at one version.
func snapshot(r *Router) func(context.Context, [][]byte, kv.ReadOptions) ([]kv.Reading, error) {
	return func(ctx context.Context, _ [][]byte, opts kv.ReadOptions) (out []kv.Reading, err error) {
		if opts.At, err = r.Cut(ctx, kv.Span{}); err != nil {
			return nil, err
		}
		for req := (kv.ScanRequest{Limit: 2, Read: opts}); ; {
			page, err := r.Scan(ctx, req)
			if err != nil {
				return nil, err
			}
			for _, item := range page.Items {
				out = append(out, kv.Reading{Item: item})
			}
			if !page.More {
				return out, nil
			}
			req.Start = page.Resume
			time.Sleep(20 * time.Millisecond)
		}
	}
}

// TestBank moves money from all nodes at once, on a network that loses and delays messages.
// Transactions that only read, MultiGet, a page of a scan, and a snapshot always find the whole sum.
func TestBank(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWideCluster(t)
		network := rand.New(rand.NewPCG(1, 1)) // used under the cluster's lock
		c.lateBy = func() time.Duration { return time.Duration(rand.IntN(3000)) * time.Millisecond }
		c.fault = func(call) fault {
			return [...]fault{refuse, loseAsk, loseAnswer, late, deliver}[min(network.IntN(100), 4)]
		}
		var clients sync.WaitGroup
		var moved atomic.Int64
		var read [4]atomic.Int64
		for n := range 7 {
			rng := rand.New(rand.NewPCG(2, uint64(n)))
			clients.Go(func() {
				for range 50 {
					ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.IntN(2000))*time.Millisecond)
					r := c.router(kv.NodeID(1 + rng.IntN(3)))
					if n < len(read) {
						way := [...]func(context.Context, [][]byte, kv.ReadOptions) ([]kv.Reading, error){lockedReads(r), r.MultiGet, scanned(r), snapshot(r)}[n]
						if audit(ctx, t, way) == nil {
							read[n].Add(1)
						}
					} else if _, err := r.Txn(ctx, transfer(rng), nil); err == nil {
						moved.Add(1)
					}
					cancel()
				}
			})
		}
		clients.Wait()
		c.underWay.Wait()
		c.locked(func() { c.fault = nil })
		c.settled()
		if err := audit(context.Background(), t, c.router(1).MultiGet); err != nil {
			t.Error(err)
		}
		if moved.Load() < 50 || min(read[0].Load(), read[1].Load(), read[2].Load(), read[3].Load()) < 5 {
			t.Errorf("only %d transfers and %v reads succeeded", moved.Load(), &read)
		}
	})
}
