package raftnode

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
)

// A machine in memory reads its snapshot only at a start, which is too late to notice damage.
func TestCheckReadsTheSnapshot(t *testing.T) {
	bubbleWith(t, 1, InMemory, nil, func(c *testCluster) {
		r, unpaced := c.leader(), func(int) error { return nil }
		c.mustPut(r, "key", "value")
		if err := errors.Join(r.Snapshot(c.t.Context()), r.CheckLog(unpaced)); err != nil {
			t.Fatal(err)
		}
		f, err := r.files.fs.OpenReadWrite(r.files.path(r.files.name(r.machine.Applied().Index)), WriteCategory)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.WriteAt([]byte("damage"), int64(len(snapshotMagic)))
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		if err := r.CheckLog(unpaced); kv.CodeOf(err) != kv.CodeCorrupt {
			t.Errorf("the check returns %v", err)
		}
	})
}

// spoiledLogs are Logs in which one entry is damaged until it is deleted.
type spoiledLogs struct {
	Logs
	bad *atomic.Uint64
}

func (l spoiledLogs) Open(id kv.ServerID, kind Kind) (LogStore, error) {
	store, err := l.Logs.Open(id, kind)
	return spoiledLog{store, l.bad}, err
}

type spoiledLog struct {
	LogStore
	bad *atomic.Uint64
}

func (l spoiledLog) GetLog(index uint64, out *raft.Log) error {
	if index == l.bad.Load() {
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "entry %d is damaged", index)
	}
	return l.LogStore.GetLog(index, out)
}

func (l spoiledLog) DeleteRange(from, to uint64) error {
	if bad := l.bad.Load(); from <= bad && bad <= to {
		l.bad.Store(0)
	}
	return l.LogStore.DeleteRange(from, to)
}

// A check cannot remove the last entry. If the state contains it, the replica starts without it.
func TestStartWithADamagedLastEntry(t *testing.T) {
	var bad atomic.Uint64
	bubbleWith(t, 1, Durable, func(o *Options) { o.Logs = spoiledLogs{o.Logs, &bad} }, func(c *testCluster) {
		r := c.leader()
		c.mustPut(r, "key", "value")
		if err := r.Snapshot(c.t.Context()); err != nil {
			t.Fatal(err)
		}
		c.down(1)
		bad.Store(r.machine.Applied().Index)
		c.up(1)
		if c.mustPut(c.leader(), "next", "value"); machineOf(c.leader()).get("key") != "value" {
			t.Error("the key is lost")
		}
	})
}
