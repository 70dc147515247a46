package placement

import (
	"slices"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

func TestDeathsAndReturnsOutlastTheMetaLeader(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		ids := []kv.NodeID{1, 2, 3, 4, 5}
		for _, id := range ids {
			w.start(id, addresses(ids...), 5, nil)
		}
		eventually(t, time.Minute, "settled", func() bool { return w.settled(8, ids...) })
		want := func(node kv.NodeID, kinds ...string) {
			t.Helper()
			time.Sleep(20 * time.Second)
			var got []string
			for _, e := range w.nodes[w.metaLeader()].machine.State().Events() {
				if e.Node == uint64(node) && (e.Kind == meta.EventNodeDead || e.Kind == meta.EventNodeBack) {
					got = append(got, e.Kind)
				}
			}
			if !slices.Equal(got, kinds) {
				t.Errorf("node %d: %v, want %v", node, got, kinds)
			}
		}
		first := w.metaLeader()
		w.nodes[first].stop()
		want(first, meta.EventNodeDead)

		second := w.metaLeader()
		w.nodes[second].stop() // the third leader finds the first dead too
		want(first, meta.EventNodeDead)
		want(second, meta.EventNodeDead)

		w.nodes[w.metaLeader()].stop()
		w.start(second, addresses(ids...), 5, nil) // it is back before any leader has missed it
		want(second, meta.EventNodeDead, meta.EventNodeBack)
	})
}
