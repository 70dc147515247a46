package diskspace

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store"
)

func TestSpareSpaceIsThatOfTheFullestMember(t *testing.T) {
	pinned.Bytes(t, "spare", spareFormat, encodeSpare(1<<30))
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		defer network.Close()
		leader, follower := &Keeper{reserve: &Reserve{}, full: map[kv.NodeID]time.Time{}}, &otherDisks{}
		var spare atomic.Int64
		for id, disks := range map[kv.NodeID]*otherDisks{1: &leader.others, 2: follower} {
			mesh := network.Node(id)
			disks.start(mesh, spare.Load)
			if err := mesh.Start(); err != nil {
				t.Fatal(err)
			}
		}
		members := []kv.Member{{ID: kv.ServerID{Node: 1}}, {ID: kv.ServerID{Node: 2}}}
		want := func(what string, level kv.Level, bytes int64) {
			for range 2 {
				leader.Spare(members, level)
				time.Sleep(2 * askEvery)
			}
			if got := leader.Spare(members, level); got != bytes {
				t.Errorf("%s: %d, want %d", what, got, bytes)
			}
		}
		want("before level 5", kv.Level4, unlimited)
		want("without space", kv.Level5, 0)
		spare.Store(100)
		want("with more", kv.Level5, 100)
		network.Isolate(2, true)
		want("without a response", kv.Level5, unlimited)
		leader.full[2] = time.Now()
		if got := leader.Spare(members, kv.Level4); got != 0 {
			t.Errorf("with a full disk: %d", got)
		}
	})
}

func TestWasteIsWantedBack(t *testing.T) {
	for what, tc := range map[string]struct {
		live, waste, spare int64 // MiB
		want               bool
	}{
		"usual waste":         {7000, 1000, 50_000, false},
		"little space":        {7000, 1000, 2000, true},
		"much waste":          {100, 100, 50_000, true},
		"little data":         {10, 20, 50_000, false},
		"nothing to be freed": {7000, 0, 0, false},
	} {
		if got := tooMuchWaste(&store.Usage{Live: tc.live << 20, Reclaimable: tc.waste << 20}, tc.spare<<20); got != tc.want {
			t.Errorf("%s: %t", what, got)
		}
	}
}
