package gateway

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// activityKept is how long after its last request for keys a client counts as active,
	// activityEvery how often an active client is noted.
	activityKept  = 2 * time.Second
	activityEvery = 100 * time.Millisecond
)

// activity remembers the last two clients that asked for keys. A client that uses the node
// alone need not be slowed down. Its zero value is empty.
type activity struct {
	mu       sync.Mutex
	newest   netip.Prefix // whose request came last
	newestAt time.Time
	otherAt  time.Time // of the last request of another client
}

// note remembers a request for keys.
func (r *activity) note(c *client, now time.Time) {
	ms := now.UnixMilli()
	if ms-c.sawAt.Load() < activityEvery.Milliseconds() {
		return
	}
	c.sawAt.Store(ms)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.newest != c.network {
		r.otherAt = r.newestAt
	}
	r.newest, r.newestAt = c.network, now
}

// alone reports whether no other client asked for keys lately.
func (r *activity) alone(c *client, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := r.newestAt
	if r.newest == c.network {
		at = r.otherAt
	}
	return now.Sub(at) > activityKept
}
