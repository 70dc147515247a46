package sim

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// scenario is a sequence of events that campaigns rarely produce.
type scenario struct {
	name   string
	config Config
	play   func(*stage)
}

var scenarios = []scenario{
	{"leader-with-hanging-disk", Config{Shards: 1, Groups: 1}, hangingDisk},
	{"two-candidates-and-a-slow-disk", Config{Shards: 1, Groups: 1, SyncLag: -1}, slowDisk},
	{"request-id-over-install-and-failover", Config{Shards: 1, Groups: 1}, requestOverInstall},
	{"keys-sent-again-where-clocks-differ", Config{Shards: 2, Groups: 1}, keysAndClocks},
	{"requests-older-than-they-are-known", Config{Shards: 1, Groups: 1}, lateRepetition},
}

// stage is a cluster of three nodes with one shard, in which a scenario runs.
type stage struct {
	*Cluster
	h *history
}

// upTo returns a duration below d that depends on the seed and on the time.
func (s *stage) upTo(d time.Duration) time.Duration {
	return time.Duration(s.rng(uint64(s.now())).Int64N(int64(d)))
}

// play runs a scenario, and ends it like a campaign. The trial's first seed is the scenario's own.
func (t trial) play(s scenario) *Result {
	s.config.Seed += t.seed - 1
	return t.inBubble(s.config, func(config Config) *Result {
		return run(config, func(c *Cluster, h *history) { s.play(&stage{c, h}) })
	})
}

// TestScenarios plays all scenarios, or with -short every tenth. QUORATE_SIM_SAMPLE says which ones.
func TestScenarios(t *testing.T) {
	parallel(t)
	sample := envInt(t, "QUORATE_SIM_SAMPLE", 1)
	for i, s := range scenarios {
		if testing.Short() && i%10 != sample%10 {
			continue
		}
		t.Run(s.name, func(t *testing.T) {
			simulate(t, 1, func(t trial) {
				result := t.play(s)
				t.report(result, result.Check())
			})
		})
	}
}

// installs returns the number of installed snapshots.
func (c *Cluster) installs() int {
	c.watch.mu.Lock()
	defer c.watch.mu.Unlock()
	return c.watch.counts.Installs
}

const onlyShard = kv.FirstDataShard

func (s *stage) replica(n *Node) *raftnode.Replica {
	r, ok := n.server().Host().Replica(onlyShard)
	if !ok {
		panic("no replica on " + n.name)
	}
	return r
}

// until waits for a condition. If it does not come true, the scenario goes on with a violation.
func (s *stage) until(what string, every time.Duration, done func() bool) {
	err := s.await(time.Minute, every, func() string {
		if done() {
			return ""
		}
		return "waiting for " + what
	})
	s.expect(err)
}

// awaitLog waits until a node's log is as long as another's.
func (s *stage) awaitLog(n, other *Node) {
	s.until("the log of "+n.name, time.Millisecond, func() bool {
		return s.replica(n).Status().LastIndex >= s.replica(other).Status().LastIndex
	})
}

// leader waits for a leader and returns it with the other nodes.
func (s *stage) leader() (*Node, []*Node) {
	for {
		for i, n := range s.nodes {
			if s.replica(n).Status().LeaderReady {
				return n, append(append([]*Node(nil), s.nodes[:i]...), s.nodes[i+1:]...)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// write writes a value through a node and records it.
func (s *stage) write(n *Node, value string, within time.Duration) error {
	return s.writeTo(n, 0, value, within)
}

// writeTo is write for a group of the range that a scenario begins with.
func (s *stage) writeTo(n *Node, group int, value string, within time.Duration) error {
	cl := newClient(s.Cluster, s.h, 0)
	r := cl.begin(n, 0, group, request{changes: []change{{kind: kvpb.OpKind_OP_PUT, cell: 0, value: value}}})
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	written, err := n.server().Router().Txn(ctx, r.request.txn(0, group), nil)
	cl.end(&r)
	cl.wrote(r, written, err)
	return err
}

// hangingDisk: a leader whose disk hangs still sends heartbeats. It must give up leadership
// nevertheless (hashicorp/raft #503).
func hangingDisk(s *stage) {
	leader, others := s.leader()
	leader.Stall(true)
	began := time.Now()
	for i := 0; ; i++ {
		if err := s.write(others[0], fmt.Sprint("stalled-", i), time.Second); err == nil {
			break
		}
		if time.Since(began) > 10*time.Second {
			s.watch.violation("no write for %s after the leader's disk began to hang", time.Since(began))
			break
		}
	}
	leader.Stall(false)
}

// slowDisk: a candidate has won its term but does not know it yet, when it receives a heartbeat of
// a later term's leader. Storing that term takes long. If the heartbeat is handled beside the main
// loop, as in the library's own transport, the later term has two leaders (hashicorp/raft #695).
func slowDisk(s *stage) {
	time.Sleep(5 * time.Second)
	_, others := s.leader()
	a, b := others[0], others[1]
	s.slowTo(a, 800*time.Millisecond)
	s.replica(a).Stand() // votes are sent at once, and arrive late
	time.Sleep(50 * time.Millisecond)
	a.Stall(true)
	s.slowTo(a, 100*time.Microsecond)
	told := false
	s.net.SetFilter(func(from, to kv.NodeID, m peer.Method, req []byte) bool {
		switch {
		case to != a.ID():
			return true
		case told || from != b.ID() || m != peer.MethodAppendEntries || !isHeartbeat(req) || !isOf(req, onlyShard):
			return false
		}
		told = true
		return true
	})
	s.replica(b).Stand()
	s.late.line.Store(&slowLine{"entering leader state", a.name, onlyShard, time.Second})
	time.Sleep(1200 * time.Millisecond)
	a.Stall(false)
	time.Sleep(time.Second)
	s.late.line.Store(nil)
	s.net.SetFilter(nil)
	for i := range 20 {
		for _, n := range s.nodes {
			_ = s.write(n, fmt.Sprint("after-", i, n.name), 500*time.Millisecond)
		}
	}
}

// isOf reports whether a message is between replicas of a shard. It begins with its format and the
// sender: eight bytes of the node, then the shard.
func isOf(req []byte, shard kv.ShardID) bool { return len(req) > 9 && req[9] == byte(shard) }

// isHeartbeat reports whether an append has no previous index and term, no commit index and no entries.
func isHeartbeat(req []byte) bool { return bytes.HasSuffix(req, []byte{0, 0, 0, 0}) }

// slowTo delays all messages to a node.
func (s *stage) slowTo(n *Node, d time.Duration) {
	for _, other := range s.nodes {
		if other != n {
			s.net.SetLink(other.ID(), n.ID(), simnet.Link{DelayMin: d, DelayMax: d})
		}
	}
}

// requestOverInstall: a request is applied. A follower that has missed it receives it in a
// snapshot and becomes the leader. The repeated request must then be answered from memory, not
// applied again.
func requestOverInstall(s *stage) {
	_, others := s.leader()
	late := others[0]
	s.net.Isolate(late.ID(), true)
	txn := &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_ADD, Key: []byte("s00/apart"), Delta: 1}}}
	id := &kvpb.RequestID{Hi: 1, Lo: 2, IssuedMs: time.Now().UnixMilli()}
	add := func(n *Node) (kv.Written, error) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return n.server().Router().Txn(ctx, txn, id)
	}
	if _, err := add(others[1]); err != nil {
		s.watch.violation("the request failed: %v", err)
		return
	}
	for i := range 100 {
		if err := s.write(others[1], fmt.Sprint("filler-", i), 10*time.Second); err != nil {
			s.watch.violation("a write failed: %v", err)
		}
	}
	for _, n := range s.nodes {
		if n != late {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			if err := s.replica(n).Snapshot(ctx); err != nil {
				s.watch.violation("snapshot: %v", err)
			}
			cancel()
		}
	}
	s.net.SetAll(s.calm())
	leader, _ := s.leader()
	s.until("the late replica", 50*time.Millisecond, func() bool {
		return s.replica(late).Status().AppliedIndex >= s.replica(leader).Status().AppliedIndex
	})
	s.makeLeader(late)
	again, err := add(late)
	switch {
	case err != nil || again.Result.Ops[0].Number != 1 || !again.Replayed:
		s.watch.violation("C9: the request again: %v, %v", again, err)
	case s.installs() == 0:
		s.watch.violation("nothing was installed")
	}
}
