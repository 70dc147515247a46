package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// lateRepetition lets a cluster forget the requests that are repeated at the end of a run: these must
// be left out, because they would be carried out again.
func lateRepetition(s *stage) {
	s.fill(20)
	time.Sleep(kv.RequestIDWindow * 3 / 2)
}

// keysAndClocks sends Idempotency-Keys to nodes whose clocks differ by more than the window, and
// repeats them at other nodes until the window ends, while leadership moves. Each must be applied
// once, even if its parts belong to several shards.
func keysAndClocks(s *stage) {
	setClocks := func(ahead time.Duration) {
		for i, off := range []time.Duration{0, -2 * kv.RequestIDWindow, kv.RequestIDWindow - 5*time.Second} {
			s.nodes[i].Clock(ahead + off)
		}
	}
	setClocks(0)
	began := time.Now()
	for i := 0; time.Since(began) < kv.RequestIDWindow-30*time.Second; i++ {
		for sent := range s.nodes {
			for again := range s.nodes {
				if i > 0 || sent == again {
					s.addOnce(s.nodes[again], uint64(sent+1), i > 0)
				}
			}
		}
		time.Sleep(time.Minute)
		if i == 3 {
			setClocks(2 * kv.RequestIDWindow)
		}
		s.replica(s.nodes[i%len(s.nodes)]).Stand()
		time.Sleep(5 * time.Second)
	}
}

// addOnce sends a transaction and a batch under one key, and reports a violation unless
// they are applied by the first call and answered from memory by later ones.
func (s *stage) addOnce(n *Node, key uint64, replayed bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	txns := make([]*kvpb.Txn, 3)
	for i := range txns {
		name := fmt.Sprintf("s%02d/key%d/%d", i%2, key, i)
		txns[i] = &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_ADD, Key: []byte(name), Delta: 1}}}
	}
	router := n.server().Router()
	one, err := router.Txn(ctx, txns[0], n.issue(&kvpb.RequestID{Hi: key, Lo: 1}))
	results := append(router.Batch(ctx, txns[1:], n.issue(&kvpb.RequestID{Hi: key, Lo: 2})), kv.BatchResult{Written: one, Err: err})
	for i, r := range results {
		if r.Err != nil || r.Written.Replayed != replayed || r.Written.Result.Ops[0].Number != 1 {
			s.watch.violation("key %d at %s after %s, part %d: want replayed=%t, got %v, %v", key, n.name, s.now(), i, replayed, r.Written, r.Err)
		}
	}
}

func init() {
	scenarios = append(scenarios,
		scenario{"most-clocks-jump-for-seconds", Config{Shards: 1, Groups: 1}, clocksJump},
		scenario{"shard-time-is-ahead", Config{Shards: 1, Groups: 1}, timeIsAhead},
	)
}

// putFor writes a key that expires.
func (s *stage) putFor(n *Node, key string, ttl time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	txn := &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: []byte("v"), TtlMs: ttl.Milliseconds()}}}
	if _, err := n.server().Router().Txn(ctx, txn, nil); err != nil {
		s.watch.violation("put %s: %v", key, err)
	}
}

// wantKey reports a violation unless a key exists, or does not.
func (s *stage) wantKey(n *Node, key string, exists bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	got, err := n.server().Router().Get(ctx, []byte(key), kv.ReadOptions{})
	if err != nil || (got.Item != nil) != exists {
		s.watch.violation("%s at %s after %s: found=%t, %v; want found=%t", key, n.name, s.now(), got.Item != nil, err, exists)
	}
}

// reported returns the problems with a code, as a node returns them.
func (s *stage) reported(n *Node, code string) (found []kv.Problem) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	problems, _ := n.server().Control().Problems(ctx) // none after an error
	for _, p := range problems {
		if p.Code == code {
			found = append(found, p)
		}
	}
	return found
}

// wantReported reports a violation unless there are soon so many problems with a code.
func (s *stage) wantReported(n *Node, code string, count int) {
	if err := s.await(30*time.Second, 500*time.Millisecond, func() string {
		if found := s.reported(n, code); len(found) != count {
			return fmt.Sprintf("want %d problems %s, got %+v", count, code, found)
		}
		return ""
	}); err != nil {
		s.watch.violation("%v", err)
	}
}

// clocksJump: two of three clocks are two hours ahead for five seconds. Nothing may expire early.
func clocksJump(s *stage) {
	leader, others := s.leader()
	s.putFor(leader, "s00/session", 30*time.Minute)
	leader.Jump(2 * time.Hour)
	others[0].Jump(2 * time.Hour)
	for range 5 {
		s.writeMany(leader, 1)
		time.Sleep(time.Second)
	}
	leader.Jump(0)
	others[0].Jump(0)
	s.putFor(leader, "s00/lock", 2*time.Second)
	time.Sleep(4 * time.Second)
	s.wantKey(leader, "s00/session", true)
	s.wantKey(leader, "s00/lock", false)
	if ahead := time.Until(s.replica(leader).Machine().Applied().LastVersion.Time()); ahead > time.Second {
		s.watch.violation("versions are %s ahead", ahead)
	}
	s.wantReported(leader, "clock-jumped", 2)
}

// timeIsAhead: all clocks were wrong without a jump, as after a start. When they are right again, keys
// must still expire after their duration, also under another leader.
func timeIsAhead(s *stage) {
	leader, others := s.leader()
	for _, ahead := range []time.Duration{2 * time.Hour, 0} {
		for _, n := range s.nodes {
			n.Clock(ahead)
		}
		time.Sleep(3 * time.Second)
		s.writeMany(leader, 1)
	}
	s.putFor(others[0], "s00/short", 2*time.Second)
	s.putFor(others[0], "s00/long", time.Minute)
	time.Sleep(4 * time.Second)
	s.wantKey(leader, "s00/short", false)
	time.Sleep(30 * time.Second)
	leader.Crash(simnet.Killed, 100, nil)
	time.Sleep(24 * time.Second)
	s.wantKey(others[0], "s00/long", true)
	time.Sleep(6 * time.Second)
	s.wantKey(others[0], "s00/long", false)
	s.wantReported(others[0], "shard-time-ahead", 1)
}
