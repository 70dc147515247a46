package raftnode

import (
	"errors"
	"testing"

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
