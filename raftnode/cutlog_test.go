package raftnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// cut removes the last entries from the log of a stopped node.
func (c *testCluster) cut(id kv.NodeID, entries uint64) {
	c.t.Helper()
	log := c.nodes[id].logs.store(kv.ServerID{Node: id, Shard: testShard, Incarnation: 1})
	last, err := log.LastIndex()
	if err == nil {
		err = log.InmemStore.DeleteRange(last-entries+1, last)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// problemOf returns the code of a replica's problem, "" for none.
func problemOf(r *Replica) string {
	if p := r.Status().Problem; p != nil {
		return p.Code
	}
	return ""
}

// TestCutLogDoesNotVote: of three replicas, one lags, one has lost the end of its log while it was
// down, and the leader dies. The remaining two must not continue without acknowledged entries.
// When the leader is back, no entry is missing and all three vote.
func TestCutLogDoesNotVote(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		cut, lagging := l.id.Node%3+1, (l.id.Node+1)%3+1
		c.mustPut(l, "first", "v")
		c.converged()
		c.net.Isolate(lagging, true)
		for i := range 20 {
			c.mustPut(l, fmt.Sprint("k", i), "v")
		}
		c.down(cut)
		c.cut(cut, 13)
		c.down(l.id.Node)
		c.net.Isolate(lagging, false)
		c.up(cut)
		c.until("noticed", time.Minute, func() bool { return problemOf(c.replica(cut)) == "log-cut-short" })
		pause(time.Minute)
		for _, id := range []kv.NodeID{cut, lagging} {
			if leader, ok := c.replica(id).Leader(); ok {
				t.Fatalf("node %s follows %s, which lacks acknowledged entries", id, leader)
			}
		}
		c.up(l.id.Node)
		c.mustPut(c.leader(), "after", "v")
		c.converged()
		if got := machineOf(c.replica(lagging)).get("k19"); got != "v" {
			t.Fatalf("k19=%q", got)
		}
		c.until("mended", time.Minute, func() bool { return problemOf(c.replica(cut)) == "" })
		c.down(c.leader().id.Node)
		c.putSomewhere("last", "v")
	})
}

// TestCutLogVotesForACompleteOne: of three replicas, one has lost the end of its log while it was
// down, and one is gone for good. The third has everything, and must get the vote of the first to
// lead.
func TestCutLogVotesForACompleteOne(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader().id.Node
		cut, gone := l%3+1, (l+1)%3+1
		for i := range 20 {
			c.mustPut(c.leader(), fmt.Sprint("k", i), "v")
		}
		c.converged()
		c.down(cut)
		c.cut(cut, 13)
		c.down(gone)
		c.down(l)
		c.up(cut)
		c.until("noticed", time.Minute, func() bool { return problemOf(c.replica(cut)) == "log-cut-short" })
		c.up(l)
		c.until("led by the complete replica", time.Minute, func() bool { leader, ok := c.replica(cut).Leader(); return ok && leader == l })
		c.putSomewhere("after", "v")
		c.until("refilled", time.Minute, func() bool { return problemOf(c.replica(cut)) == "" && machineOf(c.replica(cut)).get("k19") == "v" })
	})
}

// TestCutLogOfNewVoter: a replica loses the entry that gave it a vote, so its leader seems to be the only
// voter. It gets everything back, and must not report a loss.
func TestCutLogOfNewVoter(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		two := kv.ServerID{Node: 2, Shard: testShard, Incarnation: 1}
		c.up(2)
		c.create(2, testShard, 1, nil)
		c.eventually("added", func(ctx context.Context, l *Replica) error { return l.AddNonvoter(ctx, two) })
		c.mustPut(c.leader(), "k", "v")
		c.eventually("promoted", func(ctx context.Context, l *Replica) error { return l.Promote(ctx, two) })
		c.converged()
		pause(time.Second)
		c.down(2)
		c.cut(2, 1)
		c.net.Isolate(1, true)
		c.up(2)
		c.until("noticed", time.Minute, func() bool { return problemOf(c.replica(2)) == "log-cut-short" })
		c.net.Isolate(1, false)
		c.until("mended", time.Minute, func() bool { return problemOf(c.replica(2)) == "" })
	})
}

// TestCutLogOfFormerOnlyVoter: a replica loses the entries that made voters of the others. It must not
// lead alone beside their leader.
func TestCutLogOfFormerOnlyVoter(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		others := []kv.ServerID{{Node: 2, Shard: testShard, Incarnation: 1}, {Node: 3, Shard: testShard, Incarnation: 1}}
		for _, id := range others {
			c.up(id.Node)
			c.create(id.Node, testShard, 1, nil)
			c.eventually("added", func(ctx context.Context, l *Replica) error { return l.AddNonvoter(ctx, id) })
		}
		for _, id := range others {
			c.eventually("promoted", func(ctx context.Context, l *Replica) error { return l.Promote(ctx, id) })
		}
		c.converged()
		pause(time.Second)
		c.down(1)
		c.cut(1, 2)
		c.mustPut(c.leader(), "k", "v")
		c.net.Isolate(1, true)
		c.up(1)
		pause(time.Minute)
		if _, ok := c.replica(1).Leader(); ok {
			t.Fatal("it leads alone")
		}
		c.net.Isolate(1, false)
		c.until("mended", time.Minute, func() bool { return problemOf(c.replica(1)) == "" && machineOf(c.replica(1)).get("k") == "v" })
	})
}

// TestCutLogOfSoleReplica: a replica without others to recover from continues, and reports what it
// lost until the process ends.
func TestCutLogOfSoleReplica(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		for i := range 20 {
			c.mustPut(c.leader(), fmt.Sprint("k", i), "v")
		}
		c.down(1)
		c.cut(1, 5)
		c.up(1)
		c.mustPut(c.leader(), "after", "v")
		pause(time.Minute)
		if p := c.replica(1).Status().Problem; p == nil || p.Severity != kv.SeverityCritical {
			t.Fatalf("problem: %+v", p)
		}
		c.down(1)
		c.up(1)
		c.mustPut(c.leader(), "again", "v")
		if p := problemOf(c.replica(1)); p != "" {
			t.Fatalf("problem after another start: %s", p)
		}
	})
}

// TestLogShortenedByALeader: a leader replaces entries that were never committed, and the node
// crashes before it has received the new ones. Its log must not be reported as damaged.
func TestLogShortenedByALeader(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		old := c.leader()
		c.mustPut(old, "k", "v")
		c.converged()
		c.net.Isolate(old.id.Node, true)
		for i := range 20 {
			_ = put(old, fmt.Sprint("lost", i), "v", 50*time.Millisecond) // unknown
		}
		c.mustPut(c.leader(old.id.Node), "new", "v")
		pause(time.Second) // the marks are written
		log := c.nodes[old.id.Node].logs.store(old.id)
		log.endAtCut(errors.New("power failure"))
		c.net.Isolate(old.id.Node, false)
		c.until("crashed", time.Minute, func() bool { return old.Status().Failure != "" })
		c.down(old.id.Node)
		log.endAtCut(nil)
		log.fail(nil)
		c.net.SetAll(simnet.Link{Cut: true}) // no messages
		c.up(old.id.Node)
		pause(time.Second)
		if p := problemOf(c.replica(old.id.Node)); p != "" {
			t.Fatalf("false alarm: %s", p)
		}
		c.net.Heal()
		c.putSomewhere("last", "v")
		c.converged()
	})
}

// TestForgottenVote: a replica whose log store has lost a vote must not vote again in that term.
func TestForgottenVote(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		old := c.leader()
		c.mustPut(old, "k", "v")
		c.down(old.id.Node) // the next leader needs the vote of the third node
		l := c.leader()
		c.up(old.id.Node)
		c.mustPut(l, "k", "w")
		pause(time.Second)
		id := 1 + 2 + 3 - old.id.Node - l.id.Node
		c.down(id)
		log := c.nodes[id].logs.store(c.members(testShard, 3)[id-1].ID)
		voted, err := log.GetUint64(adapter.KeyLastVoteTerm)
		if err != nil || voted == 0 {
			t.Fatalf("node %s has not voted: %d, %v", id, voted, err)
		}
		for _, key := range [][]byte{adapter.KeyLastVoteTerm, adapter.KeyCurrentTerm} {
			if err := log.SetUint64(key, voted-1); err != nil {
				t.Fatal(err)
			}
		}
		c.net.SetAll(simnet.Link{Cut: true})
		c.up(id)
		c.until("started", time.Minute, func() bool { return c.replica(id).Status().Term > 0 })
		if term := c.replica(id).Status().Term; term <= voted {
			t.Fatalf("voted in term %d although its vote of term %d was lost", term, voted)
		}
		c.net.Heal()
		c.putSomewhere("last", "v")
		c.converged()
	})
}

// TestCutLogLosesATombstone: the log store loses the record that a replica was destroyed, or that
// it ever existed. The replica stays destroyed, and its id is not used again.
func TestCutLogLosesATombstone(t *testing.T) {
	for name, lose := range map[string]func(*testLogs, StoredRecord){
		"tombstone": func(l *testLogs, r StoredRecord) { l.records[r.ID.Shard] = r },
		"record":    func(l *testLogs, r StoredRecord) { delete(l.records, r.ID.Shard) },
	} {
		t.Run(name, func(t *testing.T) {
			var dropped []kv.ServerID
			setup := func(o *Options) { o.Drop = func(id kv.ServerID) error { dropped = append(dropped, id); return nil } }
			bubbleWith(t, 1, Durable, setup, func(c *testCluster) {
				c.mustPut(c.leader(), "k", "v")
				id := c.replica(1).id
				logs := c.nodes[1].logs
				record := logs.records[id.Shard]
				if err := c.nodes[1].host.Destroy(context.Background(), id); err != nil {
					t.Fatal(err)
				}
				c.down(1)
				lose(logs, record)
				dropped = nil
				c.up(1)
				if r, ok := c.nodes[1].host.Replica(id.Shard); ok {
					t.Fatalf("%s runs again", r.id)
				}
				if got := logs.records[id.Shard]; got.ID != id || !got.Tombstone || !slices.Contains(dropped, id) {
					t.Fatalf("record %+v, dropped %v", got, dropped)
				}
			})
		})
	}
}

// TestMarksFiles: one of the two files may be damaged.
func TestMarksFiles(t *testing.T) {
	disk := vfs.NewMem()
	id := func(shard kv.ShardID) kv.ServerID { return kv.ServerID{Node: 1, Shard: shard, Incarnation: 3} }
	open := func() *marks { return openMarks(disk, "", slog.New(slog.DiscardHandler), 1) }
	m := open()
	for i := range uint64(5) {
		for shard := range kv.ShardID(10) {
			m.change(id(shard+1), func(k *mark) { k.end, k.voted = position{i + 1, 100 * i}, i })
		}
		m.save()
	}
	want := mark{end: position{5, 400}, voted: 4}
	if got := open(); got.get(id(10)) != want || len(got.all) != 10 {
		t.Fatalf("%+v", got.all)
	}
	for shard := range kv.ShardID(10) {
		if other := id(shard + 1); other != id(7) {
			m.change(other, func(k *mark) { *k = mark{destroyed: 1} })
		}
	}
	m.change(id(7), func(k *mark) { k.voted = 9 })
	m.save() // shorter than what was there
	if got := open(); got.get(id(7)).voted != 9 || len(got.all) != 1 {
		t.Fatalf("%+v", got.all)
	}
	newest := readAll(t, disk, m.path(m.number))
	for at := range newest[:marksHeaderBytes+markBytes+4] {
		bad := append([]byte(nil), newest...)
		bad[at] ^= 4
		writeAll(t, disk, m.path(m.number), bad)
		if got := open(); got.get(id(7)) != want || len(got.all) != 10 {
			t.Fatalf("byte %d damaged: %+v", at, got.all)
		}
	}
	writeAll(t, disk, m.path(m.number+1), nil)
	if got := open(); len(got.all) != 0 {
		t.Fatalf("both damaged: %+v", got.all)
	}
}
