package peer

import (
	"net"
	"sync"
	"syscall"

	"github.com/quorate-db/quorate/internal/socket"
)

// corkBytesMax bounds what a cork holds back.
const corkBytesMax = 64 << 10

// cork is a connection to a peer, below its encryption. It buffers writes while it is held, so that
// everything that is sent at once, with all its TLS records, takes one call to the system. What
// others write meanwhile, such as TLS alerts, waits with it.
type cork struct {
	net.Conn
	raw syscall.RawConn // nil: releaseNow writes nothing

	mu      sync.Mutex
	held    bool
	buf     []byte
	write   func(fd uintptr) bool // writeOnce; made once, because each method value is allocated
	written int                   // by writeOnce
}

func newCork(conn net.Conn) *cork {
	c := &cork{Conn: socket.Direct(conn)}
	c.write = c.writeOnce
	if s, ok := conn.(syscall.Conn); ok {
		c.raw, _ = s.SyscallConn()
	}
	return c
}

// CloseWrite closes the sending half.
func (c *cork) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Write writes, now or at release.
func (c *cork) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.held || len(c.buf)+len(p) > corkBytesMax {
		if err := c.flushLocked(); err != nil {
			return 0, err
		}
	}
	if !c.held || len(p) > corkBytesMax {
		return c.Conn.Write(p)
	}
	c.buf = append(c.buf, p...)
	return len(p), nil
}

func (c *cork) hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = true
}

// tryHold is hold, unless someone else is writing, which may take long. Once it has returned true, no
// write waits for the network.
func (c *cork) tryHold() bool {
	if !c.mu.TryLock() {
		return false
	}
	defer c.mu.Unlock()
	c.held = true
	return true
}

// release writes what was held back.
func (c *cork) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = false
	return c.flushLocked()
}

func (c *cork) flushLocked() error {
	if len(c.buf) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.buf)
	c.buf = c.buf[:0]
	return err
}

// releaseNow is release without waiting for the network. It reports whether everything was written. If
// not, the cork is still held, and release writes the rest or returns the error.
func (c *cork) releaseNow() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written = 0
	if c.raw == nil || c.raw.Write(c.write) != nil {
		return false
	}
	c.buf = c.buf[:copy(c.buf, c.buf[c.written:])]
	c.held = len(c.buf) > 0
	return !c.held
}

// writeOnce writes as much of the buffer as the system takes. It never asks to be called again.
func (c *cork) writeOnce(fd uintptr) bool {
	c.written, _ = syscall.Write(int(fd), c.buf)
	c.written = max(c.written, 0) // -1 is an error
	return true
}
