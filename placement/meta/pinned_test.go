package meta

import (
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

// The image shows both the format and what the commands of a log do, down to the texts of events.
func TestImageIsPinned(t *testing.T) {
	d := newDriver()
	found := metatest.Found("c", 1, metatest.Node(1))
	found.GetFoundCluster().EntryFormat = kv.EntryFormatTransactions
	config := ConfigToProto(kv.DefaultClusterConfig())
	config.ReplicationFactor, config.DeadGraceMs = 1, 7*60_000
	for _, c := range []*metapb.Command{
		found, metatest.Register("c", metatest.Node(2)), metatest.Config(config), cmdToken(tokenOrder(1, kv.RoleAdmin)),
		metatest.SetState(2, metapb.NodeState_NODE_DRAINING), metatest.Remove(2), metatest.Allocate(3),
	} {
		d.Must(t, c)
	}
	v := d.M.current.Load()
	data, err := v.encode()
	if err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "image", int(v.format()), data)
}
