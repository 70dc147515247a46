package meta

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

// foundedAtFirstLevel returns a cluster as the release of kv.Level1 founded it.
func foundedAtFirstLevel(t metatest.T) *driver {
	d := newDriver()
	found := metatest.Found("c", 3, metatest.Node(1))
	config := ConfigToProto(kv.DefaultClusterConfig())
	config.HistoryMs = 0
	found.GetFoundCluster().EntryFormat, found.GetFoundCluster().Settings.Config = 0, config
	d.Must(t, found)
	return d
}

func TestSettingsOfTheFirstLevel(t *testing.T) {
	if got := foundedAtFirstLevel(t).M.State().Config(); got != kv.DefaultClusterConfig() {
		t.Errorf("got %+v", got)
	}
}

// A command that the release of kv.Level1 refused is refused again when its log is replayed.
func TestFirstLevelKeepsItsRefusals(t *testing.T) {
	d := foundedAtFirstLevel(t)
	d.Must(t, metatest.Register("c", metatest.Node(2)))
	if refusal := d.Do(t, metatest.Remove(2)).Error; refusal == nil {
		t.Fatal("the removal was accepted")
	}
	d.Must(t, &metapb.Command{Body: &metapb.Command_AllowEntries{AllowEntries: &metapb.AllowEntries{Format: kv.EntryFormat}}})
	d.Must(t, metatest.Remove(2))
}

func TestUnknownFieldInsideACommandStops(t *testing.T) {
	d := founded(t)
	node := metatest.Node(9)
	node.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1))
	if _, err := d.M.Apply([]kv.Entry{d.Entry(metatest.Register("c", node))}); !errors.Is(err, kv.ErrNewerRelease) {
		t.Fatalf("got %v", err)
	}
}
