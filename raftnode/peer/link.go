package peer

import (
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// steadyAfter is how long a connection must have lived for its end not to count
// as a failed dial.
const steadyAfter = time.Second

// link is this node's way to one peer for one class: at most one connection,
// dialled when a request needs it, and not before a growing pause is over after
// failures.
type link struct {
	tcp   *TCP
	to    kv.NodeID
	class Class

	mu      sync.Mutex
	conn    *outConn // the newest, nil if it has ended
	next    *outConn // is to replace conn, once it is connected
	renewAt int64    // clock reading before which no other is dialled for that
	backoff task.Backoff
	retryAt int64 // clock reading before which no one dials
	lastErr error // why conn ended
}

// errEnded: the connection ended between being found and being used.
var errEnded = errors.New("connection ended")

// send hands a request to the connection. If it returns an error, done is not
// and will not be called.
func (l *link) send(m Method, req []byte, deadline int64, done func([]byte, error)) error {
	for {
		c, err := l.get()
		if err != nil {
			return err
		}
		if err = c.send(m, req, deadline, done); err != errEnded {
			return err
		}
	}
}

// get returns the link's connection. It starts a new one if there is none and the retry pause
// is over. The connection has not ended, or drop is about to remove it, so that the loop in
// send ends.
func (l *link) get() (*outConn, error) {
	cluster := l.tcp.opts.ClusterID()
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.conn; c != nil {
		if c.cluster == cluster {
			return c, nil
		}
		// The connection was made before this node joined the cluster.
		l.conn = nil
		c.retire()
	}
	if now := l.tcp.clock(); now < l.retryAt {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s: next try in %v: %w",
			l.to, time.Duration(l.retryAt-now).Round(time.Millisecond), l.lastErr)
	}
	c := newOutConn(l, cluster)
	l.tcp.outs.add(c) // run takes it out
	if !l.tcp.spawn(c.run) {
		l.tcp.outs.remove(c)
		return nil, errClosed
	}
	l.conn = c
	return c, nil
}

// drop removes a connection that has ended and sets when the next may be dialled. It is called
// before the connection's calls fail, so that a retry finds a new one.
func (l *link) drop(c *outConn, lived time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next == c {
		l.next = nil
	}
	if l.conn != c {
		return
	}
	l.conn, l.lastErr = nil, err
	if lived >= steadyAfter {
		l.backoff.Reset()
		l.retryAt = 0
		return
	}
	pause := l.backoff.Next()
	pause = pause/2 + rand.N(pause/2+1)
	l.retryAt = l.tcp.clock() + int64(pause)
}

// dialAtOnce lets the next request dial at once: the peer has just shown that it is reachable.
func (l *link) dialAtOnce() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backoff.Reset()
	l.retryAt = 0
}
