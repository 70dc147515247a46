package sim

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

func init() {
	scenarios = append(scenarios, scenario{"goroutine-of-an-earlier-term", Config{Shards: 1, Groups: 1}, earlierTermRunsLate})
}

// earlierTermRunsLate: a node leads, loses leadership and regains it, while the goroutine that
// began its earlier term is delayed. When that goroutine continues, the shard must still be
// served.
func earlierTermRunsLate(s *stage) {
	_, others := s.leader()
	s.late.on.Store(true)
	for _, n := range []*Node{others[0], others[1], others[0]} {
		err := s.await(time.Minute, 50*time.Millisecond, func() string {
			if s.replica(n).Status().Role == kv.RoleLeader {
				return ""
			}
			s.replica(n).Stand()
			return n.name + " does not lead"
		})
		if err != nil {
			s.watch.violation("%v", err)
			return
		}
	}
	time.Sleep(2 * lateBy)
	s.late.on.Store(false)
	if err := s.write(others[1], "after", 10*time.Second); err != nil {
		s.watch.violation("the shard is dark although it has a leader: %v\n%s", err, s.describe())
	}
}
