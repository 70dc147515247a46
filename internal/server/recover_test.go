package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/recovery"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// openAlone starts a node that cannot reach any other.
func openAlone(t *testing.T, dir string) *Node {
	t.Helper()
	config := Config{DataDir: dir, Peer: Address{Listen: "127.0.0.1:1"}}.Defaulted()
	config.Timing.Heartbeat, config.Timing.Election = 200*time.Millisecond, 200*time.Millisecond
	n, err := Open(t.Context(), config, World{
		FS: engine.DiskFS(), OnDisk: true, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Mesh: func(id *Identity, _ func(kv.NodeID) (string, bool), _ func(map[kv.NodeID]string)) (Mesh, error) {
			return isolated(id.Node()), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func closeNode(t *testing.T, n *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		t.Error(err)
	}
}

// eventually repeats f until it succeeds.
func eventually(t *testing.T, f func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		err := f(ctx)
		if err == nil {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatal(err)
		}
	}
}

// hold gives a node a replica that its cluster does not know.
func hold(t *testing.T, n *Node, shard kv.ShardID, generation uint64, start, end string, voter bool) {
	t.Helper()
	id := kv.ServerID{Node: n.identity.Node(), Shard: shard, Incarnation: 1}
	record := raftnode.Record{ID: id, Kind: raftnode.Durable}
	d := &kvpb.ShardDescriptor{Shard: uint64(shard), Generation: generation, Start: []byte(start), End: []byte(end)}
	if voter {
		record.Members = []kv.Member{{ID: id, Voter: true}}
		d.Replicas = kv.DescribeMembers(record.Members)
	}
	var err error
	if record.Payload, err = proto.Marshal(d); err == nil {
		err = n.host.Create(t.Context(), record)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestRecoverOverlappingReplicas recovers a node whose replicas are of different ages: a newer one
// covers keys in the middle of an older one, another is outdated, and one is empty. The recovery
// is interrupted again and again.
func TestRecoverOverlappingReplicas(t *testing.T) {
	dir := t.TempDir()
	n := openAlone(t, dir)
	set := func(n *Node, key string) {
		t.Helper()
		eventually(t, func(ctx context.Context) error {
			_, err := n.Router().Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: []byte(key)}}}, nil)
			return err
		})
	}
	for c := 'a'; c <= 'z'; c++ {
		set(n, string(c))
	}
	hold(t, n, 20, 5, "f", "m", true)
	hold(t, n, 21, 4, "g", "h", true)
	hold(t, n, 22, 9, "p", "q", false)
	old := n.identity.ClusterID()
	closeNode(t, n)

	var got *recovery.Result
	for limit := 20 * time.Millisecond; got == nil; limit += limit / 4 {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		var err error
		got, err = Recover(ctx, dir, slog.New(slog.DiscardHandler), func(string, kv.NodeID) error { return nil })
		cancel()
		if err != nil {
			t.Logf("interrupted after %s: %v", limit, err)
		}
		if limit > 2*time.Minute {
			t.Fatal(err)
		}
	}
	var shape []string
	for _, s := range got.Shards {
		shape = append(shape, fmt.Sprintf("[%s,%s) %d", s.Start, s.End, s.Keys))
	}
	if want := "[,f) 5 [f,m) 0 [m,) 14"; strings.Join(shape, " ") != want || got.Old != old || got.Cluster == old {
		t.Errorf("cluster %s of %s: %v, want %s", got.Cluster, old, shape, want)
	}

	n = openAlone(t, dir)
	defer closeNode(t, n)
	if n.identity.ClusterID() != got.Cluster || n.machine.State().ClusterID() != got.Cluster && n.machine.State().ClusterID() != "" {
		t.Errorf("the node is in cluster %s", n.identity.ClusterID())
	}
	for c := 'a'; c <= 'z'; c++ {
		var r kv.Reading
		eventually(t, func(ctx context.Context) (err error) {
			r, err = n.Router().Get(ctx, []byte(string(c)), kv.ReadOptions{})
			return err
		})
		if has := r.Item != nil; has == (c >= 'f' && c < 'm') {
			t.Errorf("key %c exists: %t", c, has)
		}
		set(n, string(c))
	}
}

// TestStateWithoutRecord: a node that has lost the record of a replica with the end of its Raft
// log store starts, and removes the state without a record.
func TestStateWithoutRecord(t *testing.T) {
	dir := t.TempDir()
	n := openAlone(t, dir)
	if _, err := n.db.OpenReplica(30, &kvpb.ShardDescriptor{Shard: 30, Replicas: []*kvpb.ReplicaDescriptor{{Node: 77, Incarnation: 1}}}); err != nil {
		t.Fatal(err)
	}
	closeNode(t, n)
	n = openAlone(t, dir)
	defer closeNode(t, n)
	if _, err := n.db.ReplicaDescriptor(30); !errors.Is(err, store.ErrNoReplica) {
		t.Errorf("the state is still there: %v", err)
	}
}
