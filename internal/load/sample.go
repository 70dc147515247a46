package load

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Window is the time that rates are averaged over.
const Window = 15 * time.Second

const (
	// recordsMax and keyBytesMax bound the sample to 5 MiB.
	recordsMax  = 1 << 14
	keyBytesMax = 256
	// A quiet node records every request. A busier one draws one in up to everyMax, so that it makes
	// about recordsPerSecond records.
	recordsPerSecond = 512
	everyMax         = 64
	// Each largeBytes of a request add its chance of being drawn once more. Otherwise the few large
	// requests among many small ones would be missed.
	largeBytes = 16 << 10
	// usesMax is how many keys of one request are recorded.
	usesMax = 8
)

// record is a use in the sample.
type record struct {
	at        time.Duration // since the sample began
	key       string
	weight    float32 // the number of uses that it stands for
	bytes     uint32
	items     uint32
	act       act
	ranged    bool
	truncated bool // the key is longer
}

// amounts returns what a record stands for.
func (r *record) amounts() Rates {
	w := float64(r.weight)
	out := Rates{Bytes: w * float64(r.bytes)}
	switch r.act {
	case actRead:
		out.Reads = w
	case actWrite:
		out.Writes = w
	case actConflict:
		out.Conflicts = w
	}
	return out
}

// sample holds the latest records of requests that were drawn at random.
type sample struct {
	now   func() time.Time
	began time.Time
	every atomic.Uint32 // one in so many requests is drawn

	mu      sync.Mutex
	records []record // a ring, once it is full
	oldest  int
	adapted time.Duration // when every was last set
	added   int           // records since then
}

// draw decides whether a request of a size is recorded. It returns the number of requests that this
// one stands for, or 0.
func (s *sample) draw(size int) uint32 {
	every := max(1, s.every.Load()/uint32(1+size/largeBytes))
	if rand.Uint32N(every) != 0 {
		return 0
	}
	return every
}

// add records the uses of a request that was drawn, or a random part of them.
func (s *sample) add(uses []use, requests uint32) {
	n := min(len(uses), usesMax)
	weight := float32(requests) * float32(len(uses)) / float32(max(n, 1))
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now().Sub(s.began)
	for i := range n {
		if n < len(uses) {
			j := i + rand.IntN(len(uses)-i)
			uses[i], uses[j] = uses[j], uses[i]
		}
		u := &uses[i]
		s.putLocked(record{
			at: now, key: string(u.key[:min(len(u.key), keyBytesMax)]), truncated: len(u.key) > keyBytesMax,
			weight: weight, bytes: uint32(u.bytes), items: uint32(u.items), act: u.act, ranged: u.ranged,
		})
	}
	s.added += max(n, 1)
	if past := now - s.adapted; past.Abs() >= time.Second || s.added >= recordsPerSecond {
		wanted := float64(s.every.Load()) * float64(s.added) / (recordsPerSecond * max(past, time.Millisecond).Seconds())
		s.every.Store(uint32(min(math.Ceil(wanted), everyMax)))
		s.adapted, s.added = now, 0
	}
}

func (s *sample) putLocked(r record) {
	if len(s.records) < recordsMax {
		s.records = append(s.records, r)
		return
	}
	s.records[s.oldest] = r
	s.oldest = (s.oldest + 1) % recordsMax
}

// recent returns the records of the last Window, oldest first, and the time that they cover. That is
// less than Window if the node has just started, or if the ring has dropped a part of them.
func (s *sample) recent() ([]record, time.Duration) {
	s.mu.Lock()
	now := s.now().Sub(s.began)
	records := slices.Concat(s.records[s.oldest:], s.records[:s.oldest])
	s.mu.Unlock()
	covered := min(Window, now)
	if len(records) == recordsMax {
		covered = min(covered, now-records[0].at)
	}
	return slices.DeleteFunc(records, func(r record) bool { return r.at > now || now-r.at > Window }), max(covered, 100*time.Millisecond)
}
