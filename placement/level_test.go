package placement

import (
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestUpgradeProblem(t *testing.T) {
	node := func(release string, level kv.Level) kv.NodeInfo {
		return kv.NodeInfo{Name: "n", Release: release, Level: level}
	}
	for _, tc := range []struct {
		level kv.Level
		other kv.NodeInfo
		want  string
	}{
		{kv.LevelNewest, node("new", kv.LevelNewest), ""},
		{kv.LevelNewest, node("new", 0), ""},
		{kv.LevelNewest, node("newer", kv.LevelNewest), "mixed-releases"},
		{kv.Level2, node("old", kv.Level2), "mixed-releases"},
		{kv.Level2, node("old", 0), "mixed-releases"},
		{kv.Level2, node("new", kv.Level2), "mixed-releases"}, // two builds with the same name
		{kv.Level2, node("new", 0), ""},
		{kv.Level2, node("new", kv.LevelNewest), "upgrade-not-finalized"},
	} {
		if got, _ := upgradeProblem(tc.level, []kv.NodeInfo{node("new", kv.LevelNewest), tc.other}); got.Code != tc.want {
			t.Errorf("level %d with %s of level %d: %q, want %q", tc.level, tc.other.Release, tc.other.Level, got.Code, tc.want)
		}
	}
}
