package store

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"pgregory.net/rapid"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// genGuard makes a condition on a key or a range.
func (m *machine) genGuard(t *rapid.T) *kvpb.Guard {
	g := &kvpb.Guard{Key: m.genKey(t), Kind: kvpb.GuardKind(rapid.IntRange(1, 8).Draw(t, "guard")), Fence: rapid.IntRange(0, 3).Draw(t, "fence") == 0}
	if g.Kind == kvpb.GuardKind_GUARD_UNCHANGED {
		g.EndKey = m.genEnd(t, g.Key)
		g.Versions = []uint64{uint64(m.twin.last) - rapid.Uint64Range(0, 20).Draw(t, "since")}
		return g
	}
	g.Versions = m.genVersions(t, g.Key)
	g.Value = []byte(rapid.SampledFrom([]string{"", "1", "x"}).Draw(t, "guard value"))
	g.Bound = rapid.SampledFrom([]int64{0, 1, 5, -1, math.MaxInt64}).Draw(t, "bound")
	return g
}

// genEnd returns a key above another one.
func (m *machine) genEnd(t *rapid.T, start []byte) []byte {
	return []byte(max(string(m.genKey(t)), string(start)) + "\x00")
}

// holds reports whether a condition is true for a transaction at version v, and the current version
// of what it is about. Another status than STATUS_OK refuses the transaction.
func (w *twin) holds(g *kvpb.Guard, v kv.Version) (bool, kv.Version, kvpb.Status) {
	if g.Kind == kvpb.GuardKind_GUARD_UNCHANGED {
		return w.unchanged(g, v)
	}
	holds, status := w.holdsKey(g)
	cur, _ := w.newest(string(g.Key))
	return holds, cur.version, status
}

func (w *twin) unchanged(g *kvpb.Guard, v kv.Version) (bool, kv.Version, kvpb.Status) {
	var newest kv.Version
	horizon, since := w.horizon, kv.Version(g.Versions[0])
	own := maps.Clone(w.keys)
	maps.Copy(own, w.open.hidden)
	for key, h := range own {
		if key >= string(g.Key) && key < string(g.EndKey) && len(h) > 0 {
			newest = max(newest, h[len(h)-1].version)
		}
	}
	for _, k := range w.open.foreign {
		if len(k.EndKey) > 0 && string(k.Key) < string(g.EndKey) && string(g.Key) < string(k.EndKey) {
			newest, horizon, v = max(newest, kv.Version(k.Changed)), max(horizon, kv.Version(k.Horizon)), min(v, kv.Version(k.Lock))
		}
	}
	switch {
	case since >= v:
		return false, 0, kvpb.Status_STATUS_BAD_COMMAND
	case newest <= since && since+1 < horizon:
		return false, 0, kvpb.Status_STATUS_VERSION_TOO_OLD
	}
	return newest <= since, newest, kvpb.Status_STATUS_OK
}

func (w *twin) holdsKey(g *kvpb.Guard) (bool, kvpb.Status) {
	cur, exists := w.newest(string(g.Key))
	in := slices.Contains(g.Versions, uint64(cur.version))
	switch g.Kind {
	case kvpb.GuardKind_GUARD_EXISTS:
		return exists, kvpb.Status_STATUS_OK
	case kvpb.GuardKind_GUARD_ABSENT:
		return !exists, kvpb.Status_STATUS_OK
	case kvpb.GuardKind_GUARD_VERSION_EQ:
		return exists && in, kvpb.Status_STATUS_OK
	case kvpb.GuardKind_GUARD_VERSION_NE:
		return !exists || !in, kvpb.Status_STATUS_OK
	case kvpb.GuardKind_GUARD_VALUE_EQ:
		return exists && cur.value == string(g.Value), kvpb.Status_STATUS_OK
	case kvpb.GuardKind_GUARD_AT_LEAST, kvpb.GuardKind_GUARD_AT_MOST:
		n := int64(0)
		if exists {
			var err error
			if n, err = strconv.ParseInt(cur.value, 10, 64); err != nil {
				return false, kvpb.Status_STATUS_CONFLICT
			}
		}
		return n == g.Bound || (n > g.Bound) == (g.Kind == kvpb.GuardKind_GUARD_AT_LEAST), kvpb.Status_STATUS_OK
	}
	panic(fmt.Sprint("guard ", g.Kind))
}
