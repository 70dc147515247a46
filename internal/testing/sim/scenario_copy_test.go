package sim

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

const runsFile = "/var/data/runs.json"

func init() {
	one := Config{Shards: 1, Groups: 1}
	scenarios = append(scenarios,
		scenario{"old-copy-cannot-write-its-runs", one, func(s *stage) {
			oldCopy(s, func(n *Node, _ *vfs.MemFS) { n.failWith(faultfs.PathSuffix("runs.json.tmp")) })
		}},
		scenario{"old-copy-has-damaged-runs", one, func(s *stage) {
			oldCopy(s, func(_ *Node, disk *vfs.MemFS) { s.expect(engine.WriteFileSynced(disk, runsFile, []byte("{"))) })
		}},
		scenario{"old-copy-hears-late-that-it-is-old", one, lateObjection},
		scenario{"machine-put-back-with-its-memory", one, memoryPutBack},
	)
}

// oldCopyAndLagging prepares two stopped nodes that both lack the keys of putBulk. Only the third knows
// that the first has an old copy of its disk.
func (s *stage) oldCopyAndLagging() (restored, lagging, whole *Node) {
	restored, lagging, whole = s.nodes[0], s.nodes[1], s.nodes[2]
	time.Sleep(10 * time.Second)
	lagging.Crash(simnet.Killed, 100, nil)
	time.Sleep(3 * time.Second)
	old := restored.CopyDisk()
	s.putBulk(whole)
	time.Sleep(15 * time.Second)
	restored.PutBack(old)
	time.Sleep(5 * time.Second)
	return restored, lagging, whole
}

// oldCopy: something keeps the copy from showing its runs properly. The node that knows better runs, but
// cannot stand for election at first.
func oldCopy(s *stage, hinder func(*Node, *vfs.MemFS)) {
	restored, lagging, whole := s.oldCopyAndLagging()
	hinder(restored, restored.files())
	s.net.SetFilter(func(from, to kv.NodeID, m peer.Method, _ []byte) bool {
		return from != whole.ID() || m != peer.MethodPreVote && m != peer.MethodRequestVote
	})
	s.expect(lagging.Start())
	s.expect(restored.Start())
	time.Sleep(20 * time.Second)
	s.net.SetFilter(nil)
	s.wantBulk(restored)
	restored.failWith(nil)
}

// lateObjection: the node that lags stands at once, and the copy's first showings to the other one are lost.
func lateObjection(s *stage) {
	restored, lagging, whole := s.oldCopyAndLagging()
	var late atomic.Bool
	s.net.SetFilter(func(from, to kv.NodeID, _ peer.Method, _ []byte) bool {
		return late.Load() || from != whole.ID() && to != whole.ID()
	})
	s.expect(lagging.Start())
	time.Sleep(5 * time.Second)
	s.expect(restored.Start())
	for range 4 {
		time.Sleep(200 * time.Millisecond)
		s.replica(lagging).Stand()
		s.replica(restored).Stand()
	}
	late.Store(true)
	s.wantBulk(restored)
	s.net.SetFilter(nil)
}

// memoryPutBack: a node has heard a tick of the leader's run that the leader has not reached. That is
// what remains of a machine that went on after its snapshot. The leader's ticks have passed that one when
// the two meet again.
func memoryPutBack(s *stage) {
	resumed, others := s.leader()
	knowing := others[0]
	time.Sleep(10 * time.Second)
	knowing.Crash(simnet.Killed, 100, nil)
	known, err := runsOn(knowing.files())
	s.expect(err)
	f, err := knowing.files().Open(runsFile)
	s.expect(err)
	data, err := io.ReadAll(f)
	s.expect(err)
	tick := func(ahead int64) []byte {
		return fmt.Appendf(nil, `"tick":%d}`, known.Peers[resumed.ID()].Tick+ahead)
	}
	at := bytes.Index(data, fmt.Appendf(nil, `"%d":`, uint64(resumed.ID())))
	data = append(data[:at:at], bytes.Replace(data[at:], tick(0), tick(30_000), 1)...)
	s.expect(engine.WriteFileSynced(knowing.files(), runsFile, data))
	time.Sleep(time.Minute)
	term := s.replica(resumed).Status().Term
	s.expect(knowing.Start())
	s.wantReported(knowing, "node-restored", 1)
	s.putBulk(resumed)
	if s.replica(resumed).Status().Term == term {
		s.watch.violation("%s goes on in term %d", resumed.name, term)
	}
}
