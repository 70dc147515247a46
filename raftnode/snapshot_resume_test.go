package raftnode

import (
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// interruptions begin an interruption of a transfer, and return what ends it.
var interruptions = map[string]func(c *testCluster, leader, slow kv.NodeID) (end func()){
	"the network breaks": func(c *testCluster, _, slow kv.NodeID) func() {
		c.net.Isolate(slow, true)
		return c.net.Heal
	},
	"the receiver restarts": func(c *testCluster, _, slow kv.NodeID) func() {
		c.down(slow)
		return func() { c.up(slow) }
	},
	"the sender restarts": func(c *testCluster, leader, slow kv.NodeID) func() {
		c.net.Isolate(slow, true)
		c.down(leader)
		c.up(leader)
		c.lead(c.replica(6 - leader - slow))
		return c.net.Heal
	},
}

// After each kind of interruption the follower gets the rest of the same image, although the shard was
// written to and its logs were truncated.
func TestTransferContinues(t *testing.T) {
	for name, interrupt := range interruptions {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			indexes, chunks, received := map[uint64]bool{}, 0, int64(0)
			bubbleWith(t, 3, Durable, func(o *Options) {
				o.LogBudget = func() LogBudget { return LogBudget{Usual: 64 << 10, Most: 64 << 20} }
				o.SnapshotRate = rate.NewLimiter(4*snapshotChunkBytes, snapshotChunkBytes)
				o.Scale.Resume.Large = func(kv.ShardID) bool { return true }
				o.Scale.Resume.Checkpoint = func(kv.ShardID) (staging.Checkpoint, bool) { return staging.Checkpoint{Position: []byte("k")}, true }
				o.Hooks.SnapshotReceived = func(_ kv.ServerID, n int64, _ time.Duration, err error) {
					mu.Lock()
					defer mu.Unlock()
					if err == nil {
						received += n
					}
				}
				o.Mesh = &gateMesh{Mesh: o.Mesh, drop: func(_ kv.NodeID, m peer.Method, req []byte) bool {
					in := wire.NewReader(req)
					in.Envelope()
					if ck, err := decodeChunk(in); m == peer.MethodSnapshotChunk && err == nil {
						mu.Lock()
						defer mu.Unlock()
						if ck.offset > 0 || chunks > 0 {
							indexes[ck.index] = true
							chunks++
						}
					}
					return false
				}}
			}, func(c *testCluster) {
				l := c.leader()
				slow := c.leaveBehindKeeping(l, 1)
				c.mustPut(l, "k", "in the log")
				c.net.Heal()
				c.until("a part has arrived", time.Minute, func() bool { mu.Lock(); defer mu.Unlock(); return chunks > 2 })
				end := interrupt(c, l.id.Node, slow)
				for range 20 {
					c.mustPut(c.leader(slow), "k", strings.Repeat("w", 16<<10))
					pause(3 * time.Second)
				}
				end()
				c.converged()
				mu.Lock()
				if len(indexes) != 1 || received == 0 || received > snapshotChunkBytes {
					t.Errorf("images at %v were sent, and the last transfer had %d bytes", indexes, received)
				}
				mu.Unlock()
				c.putSomewhere("k", "last")
				for id := range c.nodes {
					c.until("no image is kept", 2*keepLease, func() bool { return c.replica(id).snaps.needed() == noEntry })
				}
			})
		})
	}
}

// Unless they are slowed, the writes fill the log's budget several times during each transfer.
func TestWritesDoNotOutrunATransfer(t *testing.T) {
	budget, value := LogBudget{Usual: 256 << 10, Most: 4 << 20}, strings.Repeat("v", 16<<10)
	var installed atomic.Int32
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.LogBudget = func() LogBudget { return budget }
		o.SnapshotRate = rate.NewLimiter(2*snapshotChunkBytes, snapshotChunkBytes)
		o.Hooks.SnapshotReceived = func(_ kv.ServerID, _ int64, _ time.Duration, err error) {
			if err == nil {
				installed.Add(1)
			}
		}
	}, func(c *testCluster) {
		l := c.leader()
		slow := c.replica(c.leaveBehindKeeping(l, 1))
		c.mustPut(l, "k", "in the log")
		c.net.Heal()
		c.until("a part has arrived", time.Minute, func() bool { return slow.received.Load() > 0 })
		for slow.machine.Applied().Index+10 < l.machine.Applied().Index || installed.Load() == 0 {
			if err := put(l, "k", value, time.Second); err != nil || installed.Load() > 1 || l.host.LogBytes() > budget.Most {
				t.Fatalf("after %d snapshots, with a log of %d bytes: %v", installed.Load(), l.host.LogBytes(), err)
			}
			pause(5 * time.Millisecond)
		}
	})
}

// A snapshot of one chunk that cannot be installed is not sent again at once, as if it were a question.
func TestFailedInstallEndsTheTransfer(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		slow := c.replica(l.id.Node%3 + 1)
		inst, term, _ := l.leading()
		l.snaps.mu.Lock()
		data := l.snaps.streamLocked(share(shortImage{&testImage{applied: kv.Applied{Index: 1 << 20, Term: term}}}))
		l.snaps.mu.Unlock()
		l.snaps.replaceKept(data.image, time.Now())
		began := time.Now()
		if _, err := l.snaps.send(inst, slow.id, term, data); err == nil || time.Since(began) > time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		if _ = data.Close(); l.snaps.needed() != noEntry {
			t.Error("the image is kept for the next attempt")
		}
	})
}

type shortImage struct{ *testImage }

func (shortImage) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write([]byte("short"))
	return int64(n), err
}

func TestKeptImagesGiveWayWhenSpaceIsWanted(t *testing.T) {
	var wanted atomic.Bool
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.SnapshotRate = rate.NewLimiter(4*snapshotChunkBytes, snapshotChunkBytes)
		o.Scale.Resume = staging.Resume{
			Large:      func(kv.ShardID) bool { return true },
			Checkpoint: func(kv.ShardID) (staging.Checkpoint, bool) { return staging.Checkpoint{}, false },
			WantsSpace: wanted.Load,
		}
	}, func(c *testCluster) {
		l := c.leader()
		slow := c.leaveBehindKeeping(l, 1)
		c.mustPut(l, "k", "in the log")
		c.net.Heal()
		c.until("a part has arrived", time.Minute, func() bool { return c.replica(slow).received.Load() > 2*snapshotChunkBytes })
		c.net.Isolate(slow, true)
		c.mustPut(l, "k", "after the image")
		pause(2 * keepLease)
		other, index := c.replica(6-l.id.Node-slow), l.snaps.needed()
		if index >= l.machine.Applied().Index || other.snaps.needed() != index {
			t.Fatalf("with room, images at %d and %d are kept", index, other.snaps.needed())
		}
		wanted.Store(true)
		c.until("the images are closed", time.Minute, func() bool { return l.snaps.needed() > index && other.snaps.needed() > index })
		c.net.Heal()
		c.converged()
	})
}
