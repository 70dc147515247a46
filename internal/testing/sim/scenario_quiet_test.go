package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/router"
)

func init() {
	scenarios = append(scenarios, scenario{"quiet-watch-with-the-shortest-history", Config{Shards: 2, Groups: 1}, quietWatch})
}

// quietWatch: a watch of a range without changes continues at any node, although another key of one of
// its shards changes all the time and the history is as short as it can be.
func quietWatch(s *stage) {
	s.must("set history", s.nodes[0], func(ctx context.Context, _ *router.Router) error {
		control := s.nodes[0].server().Control()
		config, err := control.Config(ctx)
		if config.History = kv.Duration(kv.HistoryMin); err == nil {
			_, err = control.SetConfig(ctx, config)
		}
		return err
	})
	req := kv.WatchRequest{Spans: []kv.Span{prefixSpan(leftKeys), prefixSpan(rightKeys)}}
	busy := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
			s.mustApply(putFor("s00/busy", 0))
		}
	}
	// watchFor reports whether the cursor was still valid. It keeps only every fifth mark, as clients do.
	watchFor := func(n *Node, d time.Duration) (valid bool) {
		ctx, cancel := context.WithTimeout(context.Background(), d)
		defer cancel()
		done := make(chan struct{})
		go func() { defer close(done); busy(d) }()
		defer func() { <-done }()
		for marked := (time.Time{}); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			for got, err := range n.server().Router().Watch(ctx, req) {
				if kv.CodeOf(err) == kv.CodeCursorExpired {
					return false
				}
				if err == nil && time.Since(marked) >= 5*time.Second {
					req.Since, marked = got.Through, time.Now()
				}
			}
		}
		return true
	}
	continues := func(after string, n *Node, d time.Duration) {
		if !watchFor(n, d) {
			s.watch.violation("after %s, the watch has expired at %s", after, n.name)
		}
	}
	continues("a while", s.nodes[0], 70*time.Second)
	busy(15 * time.Second)
	continues("its node has hung", s.nodes[1], 24*time.Second)

	_, others := s.leader()
	s.replica(others[0]).Stand()
	busy(15 * time.Second)
	continues("a change of leader", s.nodes[2], 24*time.Second)

	for _, n := range s.nodes {
		n.Crash(simnet.Killed, 0, s.rng(1))
	}
	time.Sleep(time.Hour)
	for _, n := range s.nodes {
		if err := n.Start(); err != nil {
			s.watch.violation("%v", err)
			return
		}
	}
	busy(5 * time.Second)
	continues("an outage", s.nodes[0], 24*time.Second)

	busy(router.WatchedFor + 5*time.Second)
	if watchFor(s.nodes[0], 5*time.Second) {
		s.watch.violation("the shard keeps its changes although it is no longer watched")
	}
}
