package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// servedWithin is how soon after a fault requests must succeed again, and fullSpeed how long one may
	// take from then on. That includes the pause for a planned change of leaders.
	servedWithin = 5 * time.Second
	fullSpeed    = 400 * time.Millisecond
)

// traffic is one client for each node and range, which writes and reads in turn. The history gets the
// writes and the reads of single groups, so safety is checked as in a campaign.
type traffic struct {
	stop chan struct{}
	wg   sync.WaitGroup

	mu   sync.Mutex
	slow []timedRequest // those that failed or were not at full speed
}

type timedRequest struct {
	what       string
	begin, end time.Duration
	err        error
}

// keepOrder makes all links deliver in order, as connections do. Scenarios that check speed need it: if
// both followers refuse an append that has overtaken another, the Raft library sends them again only
// at its next commit timeout.
func (s *stage) keepOrder() {
	const delay = 500 * time.Microsecond
	s.net.SetAll(simnet.Link{DelayMin: delay, DelayMax: delay})
}

// startTraffic sends requests through some nodes, over links that keep their order.
func (s *stage) startTraffic(through ...*Node) *traffic {
	s.keepOrder()
	t := &traffic{stop: make(chan struct{})}
	for _, n := range through {
		for shard := range s.config.Shards {
			cl := newClient(s.Cluster, s.h, 100+n.index*s.config.Shards+shard)
			t.wg.Go(func() { t.run(s, cl, n, shard) })
		}
	}
	return t
}

func (t *traffic) run(s *stage, cl *client, n *Node, shard int) {
	group := n.index % s.config.Groups
	keys := [][]byte{[]byte(keyOf(shard, group, 0))}
	span := kv.Span{Start: keys[0], End: kv.PrefixEnd(keys[0])}
	data := n.server().Router()
	requests := []struct {
		name string
		send func(context.Context) error
	}{
		{"write", func(ctx context.Context) error {
			r := cl.begin(n, shard, group, request{changes: []change{{kind: kvpb.OpKind_OP_PUT, value: fmt.Sprint("t", s.h.tick())}}})
			written, err := data.Txn(ctx, r.request.txn(shard, group), nil)
			cl.end(&r)
			cl.wrote(r, written, err)
			return err
		}},
		{"read", func(ctx context.Context) error {
			r := cl.begin(n, shard, group, request{read: true, cells: []int{0}})
			readings, err := data.MultiGet(ctx, keys, kv.ReadOptions{})
			if cl.end(&r); err == nil {
				for _, part := range cl.parts(r, readings) {
					s.h.add(part)
				}
			}
			return err
		}},
		{"snapshot read", func(ctx context.Context) error {
			at, err := data.Cut(ctx, span)
			if err == nil {
				_, err = data.Scan(ctx, kv.ScanRequest{Start: span.Start, End: span.End, Read: kv.ReadOptions{At: at}})
			}
			return err
		}},
	}
	for i := 0; ; i++ {
		select {
		case <-t.stop:
			return
		case <-time.After(100 * time.Millisecond):
		}
		r, begin := requests[i%len(requests)], s.now()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := r.send(ctx)
		cancel()
		if end := s.now(); err != nil || end-begin > fullSpeed {
			t.mu.Lock()
			t.slow = append(t.slow, timedRequest{fmt.Sprintf("a %s of range %d through %s", r.name, shard, n.name), begin, end, err})
			t.mu.Unlock()
		}
	}
}

// endTraffic stops the clients. None of their requests may have failed, and all that ended later than
// servedWithin after the fault must have been at full speed.
func (s *stage) endTraffic(t *traffic, fault time.Duration) {
	close(t.stop)
	t.wg.Wait()
	var last time.Duration
	for _, r := range t.slow {
		if last = max(last, r.end-fault); r.err != nil || r.end > fault+servedWithin {
			s.watch.violation("%s began %s after the fault and took %s: %v\n%s", r.what, r.begin-fault, r.end-r.begin, r.err, s.describe())
			return
		}
	}
	s.note("at full speed %s after the fault", last)
}

// wantProblems checks that a node reports a cause, and nothing else. The cause concerns one of some nodes.
func (s *stage) wantProblems(asked *Node, code string, nodes ...*Node) {
	problems, err := asked.problems()
	if code == "disk-slow" { // such a node also falls behind
		problems = slices.DeleteFunc(problems, func(p kv.Problem) bool {
			return p.Code == "replica-lagging" && slices.Contains(ids(nodes), p.Node)
		})
	}
	if err != nil || len(problems) == 0 {
		s.watch.violation("%s reports no %s: %v", asked.name, code, err)
	}
	for _, p := range problems {
		if p.Code != code || !slices.Contains(ids(nodes), p.Node) {
			s.watch.violation("%s reports %s, want only %s of %s: %s", asked.name, p.Code, code, names(nodes), p.Summary)
		}
	}
}

// wantReady checks whether nodes are ready.
func (s *stage) wantReady(want bool, nodes ...*Node) {
	for _, n := range nodes {
		if unready := n.unready(); want != (unready == "") {
			s.watch.violation("%s is ready: %t, want %t. %s", n.name, !want, want, unready)
		}
	}
}

// wantNoLeaders checks that a node leads no shard.
func (s *stage) wantNoLeaders(n *Node) {
	for _, r := range n.server().Host().Replicas() {
		if r.Status().LeaderReady {
			s.watch.violation("%s leads shard %s", n.name, r.ID().Shard)
		}
	}
}

// roles returns the leader of a shard, the nodes with its other replicas, and the rest.
func (s *stage) roles(shard kv.ShardID) (leader *Node, followers, others []*Node) {
	for leader == nil {
		time.Sleep(10 * time.Millisecond)
		followers, others = nil, nil
		for _, n := range s.members() {
			switch r, ok := n.server().Host().Replica(shard); {
			case !ok:
				others = append(others, n)
			case r.Status().LeaderReady:
				leader = n
			default:
				followers = append(followers, n)
			}
		}
	}
	return leader, followers, others
}

// without returns the members except some.
func (s *stage) without(some ...*Node) []*Node {
	return slices.DeleteFunc(s.members(), func(n *Node) bool { return slices.Contains(some, n) })
}
