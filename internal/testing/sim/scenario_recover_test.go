package sim

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func init() {
	config := Config{Nodes: 5, Shards: 1, Groups: 1, ChangeEvery: time.Second}
	scenarios = append(scenarios,
		scenario{"shard-recovered-from-a-minority", config, func(s *stage) {
			recoverFromMinority(s, func(n *Node) { n.Crash(simnet.Lost, 0, nil) })
		}},
		scenario{"shard-recovered-while-its-majority-is-cut-off", config, func(s *stage) {
			recoverFromMinority(s, func(*Node) {})
		}})
}

// recoverFromMinority: two of three replicas are lost after a write that the third has not received.
// It has the write before that in its log, and may not have applied it. An operator accepts the loss.
// Then the two return with their old disks. Or they were only cut off, and had a leader all the time.
func recoverFromMinority(s *stage, lose func(*Node)) {
	leader := s.leaderOf(onlyShard)
	var left *Node
	var lost []*Node
	for _, n := range s.nodes {
		if _, holds := n.server().Host().Replica(onlyShard); holds && left == nil && n != leader {
			left = n
		} else if holds {
			lost = append(lost, n)
		}
	}
	s.put(leader, "kept")
	s.awaitLog(left, leader)
	s.net.Isolate(left.ID(), true)
	gone := s.put(leader, "gone")
	s.net.SetAll(s.calm())
	for _, n := range lost {
		lose(n)
		for _, other := range s.nodes {
			s.net.CutBoth(n.ID(), other.ID(), !slices.Contains(lost, other))
		}
	}

	recover := func(ctx context.Context, _ admin) (kv.Operation, error) {
		return left.server().Control().Recover(ctx, onlyShard, false)
	}
	time.Sleep(30 * time.Second)
	if _, err := recover(context.Background(), nil); kv.CodeOf(err) != kv.CodeConflict || !strings.Contains(err.Error(), "less than") {
		s.watch.violation("recovered half a minute after the loss: %v", err)
	}
	time.Sleep(45 * time.Second)
	if r, err := left.server().Control().Remains(context.Background(), onlyShard); err != nil || r.Node != left.ID() || len(r.Replicas) != 3 {
		s.watch.violation("%s is left, not %+v, %v", left.name, r, err)
	}
	s.order("the recovery", recover)
	if after := s.put(left, "after"); after <= gone {
		s.watch.violation("a write after the recovery has version %d, one before had %d", after, gone)
	}
	s.watchExpired(left, gone)
	s.net.SetAll(s.calm())
	for _, n := range lost {
		if err := n.Start(); err != nil {
			s.watch.violation("start: %v", err)
		}
	}
	time.Sleep(time.Second) // a leader has to hear of it
	s.staysLost()
	for _, n := range s.nodes {
		if got := s.get(n, "kept", "gone", "after"); got != "kept after" {
			s.watch.violation("%s has %s", n.name, got)
		}
	}
}

// watchExpired: a watch that has seen a write which is lost does not go on.
func (s *stage) watchExpired(n *Node, since kv.Version) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for got, err := range n.server().Router().Watch(ctx, kv.WatchRequest{Spans: []kv.Span{{}}, Since: since}) {
		if err == nil && got.Through == since {
			continue // it begins with where it is
		}
		if kv.CodeOf(err) != kv.CodeCursorExpired {
			s.watch.violation("a watch goes on over the loss at %s: %+v, %v", since, got, err)
		}
		return
	}
}

// staysLost watches for half a minute that no replica of the lost shard leads it.
func (s *stage) staysLost() {
	for range 600 {
		for _, n := range s.nodes {
			if r, ok := n.server().Host().Replica(onlyShard); ok && r.Status().LeaderReady {
				s.watch.violation("%s leads the lost shard", n.name)
				return
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// apart returns a key that the history does not know: what is lost would be a violation there.
func apart(name string) []byte { return []byte("s00/apart/" + name) }

// put writes a value through a node and returns its version.
func (s *stage) put(n *Node, name string) kv.Version {
	var written kv.Written
	err := eventually(func(ctx context.Context) (err error) {
		written, err = n.server().Router().Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: apart(name), Value: []byte(name)}}}, nil)
		return err
	})
	if err != nil {
		s.watch.violation("write of %s: %v", name, err)
	}
	return kv.Version(written.Result.GetVersion())
}

// get returns those of the values that a node has.
func (s *stage) get(n *Node, names ...string) string {
	var got []string
	for _, name := range names {
		err := eventually(func(ctx context.Context) error {
			r, err := n.server().Router().Get(ctx, apart(name), kv.ReadOptions{})
			if r.Item != nil {
				got = append(got, string(r.Item.Value))
			}
			return err
		})
		if err != nil {
			got = append(got, err.Error())
		}
	}
	return strings.Join(got, " ")
}
