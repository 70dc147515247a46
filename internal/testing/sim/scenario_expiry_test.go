package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router"
)

func init() {
	scenarios = append(scenarios,
		scenario{"expiry-after-an-outage", Config{Shards: 2, Groups: 1}, expiryAfterOutage},
		scenario{"expiry-at-a-replica-that-is-cut-off", Config{Shards: 1, Groups: 1}, expiryWhenCutOff},
		scenario{"window-of-a-rate-limiter", Config{Shards: 1, Groups: 1}, rateLimiterWindow},
	)
}

// Keys in the first and in the second of two shards.
const (
	leftKeys  = "s00/ttl/"
	rightKeys = "s01/ttl/"
)

func putFor(key string, ttl time.Duration) *kvpb.Op {
	return &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: []byte("1"), TtlMs: ttl.Milliseconds()}
}

func prefixSpan(prefix string) kv.Span {
	return kv.Span{Start: []byte(prefix), End: []byte(prefix + "\xff")}
}

// must repeats a request until it is answered.
func (s *stage) must(what string, n *Node, request func(context.Context, *router.Router) error) {
	err := s.await(time.Minute, time.Millisecond, func() string {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := request(ctx, n.server().Router()); err != nil {
			return what + ": " + err.Error()
		}
		return ""
	})
	if err != nil {
		s.watch.violation("%v", err)
	}
}

func (s *stage) mustApply(ops ...*kvpb.Op) (result *kvpb.TxnResult) {
	s.must("write", s.nodes[0], func(ctx context.Context, r *router.Router) error {
		written, err := r.Txn(ctx, &kvpb.Txn{Then: ops}, nil)
		result = written.Result
		return err
	})
	return result
}

// overdueProbes are requests that report whether they have found their key, mostly p+"/k".
var overdueProbes = map[string]func(ctx context.Context, r *router.Router, p string) (bool, error){
	"get": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		got, err := r.Get(ctx, []byte(leftKeys+p+"/k"), kv.ReadOptions{})
		return got.Item != nil, err
	},
	"stale": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		got, err := r.Get(ctx, []byte(leftKeys+p+"/k"), kv.ReadOptions{Consistency: kv.Stale})
		return got.Item != nil, err
	},
	"scan": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		span := prefixSpan(leftKeys + p)
		page, err := r.Scan(ctx, kv.ScanRequest{Start: span.Start, End: span.End})
		return len(page.Items) > 0, err
	},
	"folders": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		span := prefixSpan(leftKeys + p)
		page, err := r.Scan(ctx, kv.ScanRequest{Start: span.Start, End: span.End, Delimiter: []byte("/"), PrefixLen: len(span.Start)})
		return len(page.CommonPrefixes) > 0, err
	},
	"snapshot": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		at, err := r.Cut(ctx, prefixSpan(leftKeys+p))
		if err != nil {
			return false, err
		}
		got, err := r.Get(ctx, []byte(leftKeys+p+"/k"), kv.ReadOptions{At: at})
		return got.Item != nil, err
	},
	"renew": func(ctx context.Context, r *router.Router, p string) (bool, error) {
		touch := &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte(leftKeys + p + "/k"), TtlMs: 60_000}
		written, err := r.Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{touch}}, nil)
		return err == nil && written.Result.Ops[0].Found, err
	},
	"condition in another shard": func(ctx context.Context, r *router.Router, _ string) (bool, error) {
		held := &kvpb.Guard{Key: []byte(rightKeys + "k"), Kind: kvpb.GuardKind_GUARD_EXISTS}
		written, err := r.Txn(ctx, &kvpb.Txn{Guards: []*kvpb.Guard{held}, Then: []*kvpb.Op{putFor(leftKeys+"done", 0)}}, nil)
		return written.Result.GetSucceeded(), err
	},
}

// expiryAfterOutage: the first requests after an outage do not find the keys that have expired during
// it, although thousands of others are due before them.
func expiryAfterOutage(s *stage) {
	for batch := range 3 {
		var ops []*kvpb.Op
		for i := range kv.OpsMax {
			ops = append(ops, putFor(fmt.Sprintf("%sbacklog/%d/%d", leftKeys, batch, i), 5*time.Second))
		}
		s.mustApply(ops...)
	}
	for name := range overdueProbes {
		s.mustApply(putFor(leftKeys+name+"/k", 6*time.Second))
	}
	// The outage begins before this transaction has removed its lock, and so written its key, in the
	// second shard.
	s.mustApply(putFor(leftKeys+"anchor", 0), putFor(rightKeys+"k", 6*time.Second))
	for _, n := range s.nodes {
		n.Crash(simnet.Killed, 0, s.rng(1))
	}
	time.Sleep(time.Minute)
	for _, n := range s.nodes {
		if err := n.Start(); err != nil {
			s.watch.violation("%v", err)
			return
		}
	}
	done, i := make(chan struct{}), 0
	for name, probe := range overdueProbes {
		n := s.nodes[i%len(s.nodes)]
		i++
		go func() {
			defer func() { done <- struct{}{} }()
			s.must(name, n, func(ctx context.Context, r *router.Router) error {
				found, err := probe(ctx, r, name)
				if found {
					s.watch.violation("%s at %s finds a key that has expired during the outage", name, n.name)
				}
				return err
			})
		}()
	}
	for range overdueProbes {
		<-done
	}
}

// expiryWhenCutOff: a replica that hears of no deletion still serves stale reads, but not of keys that
// have expired. A wrong clock does not hide keys while the leader answers.
func expiryWhenCutOff(s *stage) {
	s.mustApply(putFor(leftKeys+"short", 10*time.Second), putFor(leftKeys+"long", time.Hour))
	_, others := s.leader()
	n, span := others[0], prefixSpan(leftKeys)
	want := func(when string, keys int) {
		s.must(when, n, func(ctx context.Context, r *router.Router) error {
			page, err := r.Scan(ctx, kv.ScanRequest{Start: span.Start, End: span.End, Read: kv.ReadOptions{Consistency: kv.Stale}})
			if err == nil && len(page.Items) != keys {
				s.watch.violation("%s, a stale scan finds %d keys, want %d", when, len(page.Items), keys)
			}
			return err
		})
	}
	time.Sleep(time.Second)
	n.Clock(2 * time.Hour)
	want("with a clock that is ahead", 2)
	n.Clock(0)
	s.net.Isolate(n.ID(), true)
	time.Sleep(10*time.Second + kv.ExpiryDelayMax)
	want("after the expiry", 1)
	s.net.Isolate(n.ID(), false)
}

// rateLimiterWindow: a counter that keeps its expiry starts again when that time has come, not at the
// next sweep.
func rateLimiterWindow(s *stage) {
	const window, every = 1500 * time.Millisecond, 100 * time.Millisecond
	add := &kvpb.Op{Kind: kvpb.OpKind_OP_ADD, Key: []byte(leftKeys + "n"), Delta: 1, TtlMs: window.Milliseconds(), KeepExpiry: true}
	last, windows := &kvpb.OpResult{}, 0
	for range 100 {
		over := time.Now().UnixMilli() > last.ExpiresMs+10 // clocks are equal, and known within a few milliseconds
		got := s.mustApply(add).GetOps()[0]
		switch {
		case got.Number == 1 && time.Now().UnixMilli() >= last.ExpiresMs-10:
			windows++
		case over || got.Number != last.Number+1 || got.ExpiresMs != last.ExpiresMs:
			s.watch.violation("at %d, %v follows %v", time.Now().UnixMilli(), got, last)
		}
		last = got
		time.Sleep(every)
	}
	if windows < 6 {
		s.watch.violation("%d windows", windows)
	}
}
