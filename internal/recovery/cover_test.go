package recovery

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestCover(t *testing.T) {
	h := func(shard kv.ShardID, generation uint64, start, end string) localShard {
		return localShard{shard: shard, generation: generation, Span: kv.Span{Start: []byte(start), End: []byte(end)}}
	}
	for _, c := range []struct {
		name     string
		all      []localShard
		outdated []kv.ShardID
		cuts     map[kv.ShardID]string
		gaps     []string
	}{
		{name: "nothing", gaps: []string{"[,)"}},
		{name: "whole", all: []localShard{h(2, 1, "", "m"), h(3, 1, "m", "")}},
		{name: "gaps", all: []localShard{h(3, 1, "c", "f"), h(4, 1, "f", "m")}, gaps: []string{"[,c)", "[m,)"}},
		{name: "absorbed", all: []localShard{h(2, 3, "", ""), h(3, 2, "m", "")}, outdated: []kv.ShardID{3}},
		{name: "split that was missed", all: []localShard{h(2, 1, "", ""), h(5, 2, "m", "")}, cuts: map[kv.ShardID]string{2: "m"}},
		{name: "a newer one in the middle", all: []localShard{h(2, 1, "", ""), h(5, 3, "f", "m")}, cuts: map[kv.ShardID]string{2: "f"}},
		{name: "a newer one at the beginning", all: []localShard{h(5, 3, "", "f"), h(2, 1, "", "m")}, cuts: map[kv.ShardID]string{2: "f"}, gaps: []string{"[m,)"}},
	} {
		got := coverOf(c.all)
		cuts, gaps := map[kv.ShardID]string{}, []string(nil)
		for shard, key := range got.splitKeys {
			cuts[shard] = string(key)
		}
		for _, g := range got.gaps {
			gaps = append(gaps, fmt.Sprintf("[%s,%s)", g.Start, g.End))
		}
		if !slices.Equal(got.outdated, c.outdated) || fmt.Sprint(cuts) != fmt.Sprint(c.cuts) || !slices.Equal(gaps, c.gaps) {
			t.Errorf("%s: outdated %v, cuts %v, gaps %v", c.name, got.outdated, cuts, gaps)
		}
	}
}
