package server

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
)

// holdLost gives a node a replica of a shard whose other members never answer.
func holdLost(t *testing.T, n *Node, shard kv.ShardID, generation uint64, start, end string) {
	t.Helper()
	record := raftnode.Record{ID: kv.ServerID{Node: n.identity.Node(), Shard: shard, Incarnation: 1}, Kind: raftnode.Durable}
	for _, node := range []kv.NodeID{record.ID.Node, 0xdead1, 0xdead2} {
		record.Members = append(record.Members, kv.Member{ID: kv.ServerID{Node: node, Shard: shard, Incarnation: 1}, Voter: true})
	}
	d := &kvpb.ShardDescriptor{Shard: uint64(shard), Generation: generation, Start: []byte(start), End: []byte(end), Replicas: kv.DescribeMembers(record.Members)}
	var err error
	if record.Payload, err = proto.Marshal(d); err == nil {
		err = n.host.Create(t.Context(), record)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestRecoverAcrossChangedRanges: the meta shard and the replica that is left do not agree on the
// range of a shard. The successor has the range of the newer one, and never more than there is.
func TestRecoverAcrossChangedRanges(t *testing.T) {
	type part struct {
		shard      kv.ShardID
		generation uint64
		start, end string
	}
	for name, c := range map[string]struct {
		here       []part // the first is the lost shard
		start, end string // in the meta shard, at generation 5
		want       string
	}{
		"same":                 {[]part{{20, 5, "f", "m"}}, "f", "m", "f-m"},
		"split not reported":   {[]part{{20, 6, "f", "j"}, {21, 6, "j", "m"}}, "f", "m", "f-m"},
		"merge not reported":   {[]part{{20, 6, "f", "p"}}, "f", "m", "f-p"},
		"split not seen here":  {[]part{{20, 4, "f", "p"}}, "f", "m", "f-m"},
		"merge not seen here":  {[]part{{20, 4, "f", "j"}, {21, 3, "j", "m"}}, "f", "m", "f-m"},
		"a part is not here":   {[]part{{20, 6, "f", "j"}, {21, 6, "k", "m"}}, "f", "m", ""},
		"nothing, and no keys": {nil, "f", "m", "f-m"},
	} {
		t.Run(name, func(t *testing.T) {
			n := openAlone(t, t.TempDir())
			defer closeNode(t, n)
			for _, p := range c.here {
				holdLost(t, n, p.shard, p.generation, p.start, p.end)
			}
			order := placement.RecoverOrder{Successor: 30, Empty: len(c.here) == 0,
				Lost: &kvpb.ShardDescriptor{Shard: 20, Generation: 5, Start: []byte(c.start), End: []byte(c.end)}}
			if c.want == "" {
				if err := n.Actions().Recover(t.Context(), order); kv.CodeOf(err) != kv.CodeConflict {
					t.Errorf("it is recovered in part: %v", err)
				}
				return
			}
			for range 2 { // also repeated
				eventually(t, func(ctx context.Context) error { return n.Actions().Recover(ctx, order) })
			}
			r, ok := n.host.Replica(30)
			if !ok {
				t.Fatal("there is no successor")
			}
			d := r.Machine().(shards.Machine).Descriptor()
			if got := string(d.Start) + "-" + string(d.End); got != c.want || d.Generation <= 6 {
				t.Errorf("the successor has %s at generation %d, want %s", got, d.Generation, c.want)
			}
			eventually(t, func(context.Context) error {
				for _, p := range c.here {
					if _, there := n.host.Replica(p.shard); there {
						return errors.New("an old replica is still there")
					}
				}
				return nil
			})
		})
	}
}
