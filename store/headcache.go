package store

import (
	"hash/maphash"
	"sync"

	"github.com/quorate-db/quorate/kv"
)

// The sizes of a headCache: 20 MiB at most, for 500,000 keys, and twice that with keyspaces.
const (
	headShares    = 16 // parts with a lock of their own
	headWays      = 8  // slots that a key may be in
	headSlotsMin  = 64 // of a share
	headSlotsMost = 1 << 15
)

// headCache remembers the newest state of keys that were written or looked up lately, for all
// replicas of a node: reading it from the engine is the most expensive part of a write. A key is
// known by its space and a hash of 128 bits. The records of a space are only written by the replica
// that owns them, and spaces are never used again, so nothing has to be removed.
type headCache struct {
	seeds  [2]maphash.Seed
	shares [headShares]headShare
}

type headShare struct {
	mu    sync.Mutex
	slots []headSlot
	// revisions has an element for each slot, or is nil until a key of a keyspace is put.
	revisions []revised
	used      int
}

// headPlace is where a key is in the cache.
type headPlace struct{ hi, lo uint64 }

type headSlot struct {
	headPlace // hi is zero in a free slot
	version   kv.Version
	expiresMs int64
	valueLen  int
}

func newHeadCache() *headCache {
	return &headCache{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}}
}

// place returns the place of a key in a space.
func (c *headCache) place(dataKey []byte) headPlace {
	return headPlace{hi: maphash.Bytes(c.seeds[0], dataKey) | 1, lo: maphash.Bytes(c.seeds[1], dataKey)}
}

// get sets h to what is known of a key, and reports whether anything is.
func (c *headCache) get(at headPlace, h *head) bool {
	s := &c.shares[at.lo%headShares]
	s.mu.Lock()
	defer s.mu.Unlock()
	first, ways := s.ways(at)
	for i, slot := range ways {
		if slot.headPlace != at {
			continue
		}
		h.version, h.expiresMs, h.valueLen = slot.version, slot.expiresMs, slot.valueLen
		if s.revisions != nil && s.revisions[first+i].revision != 0 {
			h.revised = new(s.revisions[first+i])
		}
		return true
	}
	return false
}

// put remembers the newest state of a key. It may forget another key.
func (c *headCache) put(at headPlace, h *head) {
	s := &c.shares[at.lo%headShares]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(headSlot{headPlace: at, version: h.version, expiresMs: h.expiresMs, valueLen: h.valueLen}, h.revisions())
}

// ways returns the slots that a key may be in, and the index of the first.
func (s *headShare) ways(key headPlace) (int, []headSlot) {
	if len(s.slots) == 0 {
		return 0, nil
	}
	at := int(key.hi>>1) % (len(s.slots) / headWays) * headWays
	return at, s.slots[at : at+headWays]
}

func (s *headShare) put(one headSlot, r revised) {
	at := s.slotFor(one)
	s.slots[at] = one
	if s.revisions == nil && r.revision != 0 {
		s.revisions = make([]revised, len(s.slots))
	}
	if s.revisions != nil {
		s.revisions[at] = r
	}
}

// slotFor returns the index of the key's slot, of a free one, or of one whose key is to be forgotten.
func (s *headShare) slotFor(one headSlot) int {
	for {
		first, ways := s.ways(one.headPlace)
		free := -1
		for i := range ways {
			if ways[i].headPlace == one.headPlace {
				return first + i
			}
			if ways[i].hi == 0 {
				free = i
			}
		}
		switch {
		case free >= 0:
			s.used++
			return first + free
		case 2*s.used >= len(s.slots) && len(s.slots) < headSlotsMost:
			s.grow()
		default:
			return first + int(one.version%headWays)
		}
	}
}

func (s *headShare) grow() {
	old, revisions := s.slots, s.revisions
	s.used, s.revisions = 0, nil
	s.slots = make([]headSlot, max(headSlotsMin, 2*len(old)))
	for i, one := range old {
		var r revised
		if revisions != nil {
			r = revisions[i]
		}
		if one.hi != 0 {
			s.put(one, r)
		}
	}
}
