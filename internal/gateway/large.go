package gateway

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// largeKeys remembers which keys hold large values, and how large these are. The size of a value is
// known only after it was fetched, when the work is done. So the next read of that key waits for
// its turn, and other reads do not. It is an approximation: one key may replace another, and two
// keys with the same hash count as one. Its zero value is empty.
type largeKeys struct {
	slots [largeSlots]atomic.Uint64 // 32 bits of the hash, 32 of the size; 0 = none
}

const largeSlots = 1024

var largeSeed = maphash.MakeSeed()

func (l *largeKeys) slot(key []byte) (slot *atomic.Uint64, tag uint64) {
	h := maphash.Bytes(largeSeed, key)
	return &l.slots[h%largeSlots], h >> 32 << 32
}

// size returns how many bytes the value of a key had, 0 if it is not known to be large.
func (l *largeKeys) size(key []byte) int64 {
	slot, tag := l.slot(key)
	if v := slot.Load(); v>>32<<32 == tag {
		return int64(v & (1<<32 - 1))
	}
	return 0
}

// note remembers the size of a large value, and forgets a key whose value is no longer large.
func (l *largeKeys) note(key []byte, size int64) {
	slot, tag := l.slot(key)
	if size > paceFree {
		slot.Store(tag | uint64(size))
	} else if v := slot.Load(); v != 0 && v>>32<<32 == tag {
		slot.CompareAndSwap(v, 0)
	}
}

// settleValue remembers the size of the value that was read, and counts it instead of the expected
// size. A value of unknown size is not counted: a client that reads many of them might wait for
// ever.
func (r *Request) settleValue(key []byte, known int64, item *kvpb.Item) {
	size := int64(0)
	if item != nil {
		size = int64(len(item.Value))
	}
	if known > 0 || size > paceFree {
		r.g.large.note(key, size)
	}
	if known > 0 {
		r.settlePace(known, size)
	}
}
