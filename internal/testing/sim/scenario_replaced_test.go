package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

func init() {
	scenarios = append(scenarios, scenario{"read-at-a-replaced-leader", Config{Shards: 1, Groups: 1}, readAtReplacedLeader},
		scenario{"views-right-after-a-start", Config{Shards: 2, Groups: 1}, viewsAfterStart})
}

// viewsAfterStart: a node that has just started must not describe the cluster from a state that it has not
// replayed yet, even if the leader is slow to reach it.
func viewsAfterStart(s *stage) {
	for i, n := range s.nodes {
		n.Crash(simnet.Killed, 100, nil)
		time.Sleep(5 * time.Second)
		id := n.ID()
		s.net.Isolate(id, true)
		time.AfterFunc(time.Duration(i)*400*time.Millisecond, func() { s.net.Isolate(id, false) })
		s.expect(n.Start())
		if nodes := n.server().Control().Nodes(context.Background()); len(nodes) != len(s.nodes) {
			s.watch.violation("%s lists %d nodes", n.name, len(nodes))
		}
		time.Sleep(5 * time.Second)
	}
}

// readAtReplacedLeader: a leader is cut off and replaced before it notices. A read there must not
// return the value that the new leader has overwritten.
func readAtReplacedLeader(s *stage) {
	old, others := s.leader()
	if err := s.write(old, "before", time.Minute); err != nil {
		s.watch.violation("write: %v", err)
	}
	s.awaitLog(others[0], old)
	term := s.replica(old).Status().Term
	s.net.Isolate(old.ID(), true)
	if s.stand(others[0], term+1) && s.write(others[0], "after", time.Minute) == nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if got, err := old.server().Router().Get(ctx, []byte(keyOf(0, 0, 0)), kv.ReadOptions{}); err == nil {
			s.watch.violation("the replaced leader has read %q", got.Item.GetValue())
		}
	}
	s.net.Isolate(old.ID(), false)
}
