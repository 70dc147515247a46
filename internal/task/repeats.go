package task

import (
	"sync"
	"time"
)

// keysMax bounds the keys that Repeats remembers. They may come from the network.
const keysMax = 1024

// Repeats limits how often the same event is logged. The zero value is ready, and safe for concurrent use.
// For a single event, use rate.Sometimes.
type Repeats struct {
	mu   sync.Mutex
	last map[string]repeat
}

type repeat struct {
	at         time.Time
	suppressed int
}

// Allow reports whether to log an event now, and how often it was suppressed since it was last logged.
func (r *Repeats) Allow(key string, every time.Duration) (ok bool, suppressed int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, known := r.last[key]
	if known && time.Since(e.at) < every {
		e.suppressed++
		r.last[key] = e
		return false, 0
	}
	if r.last == nil || len(r.last) >= keysMax {
		r.last = map[string]repeat{}
	}
	r.last[key] = repeat{at: time.Now()}
	return true, e.suppressed
}
