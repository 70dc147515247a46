//go:build !race

package socket

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// directBytesMax bounds the buffer of a direct call, because a garbage collection has to wait for its end.
const directBytesMax = 64 << 10

// Direct returns a connection that behaves like conn. Its method NetConn returns conn.
func Direct(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	c := &direct{TCPConn: tcp, raw: raw}
	c.in.try, c.out.try = c.in.read, c.out.write
	return c
}

type direct struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
}

// transfer is the state of a read or a write. It lives in the connection, so that neither allocates.
type transfer struct {
	mu    sync.Mutex
	try   func(fd uintptr) (done bool)
	p     []byte
	n     int
	errno syscall.Errno
}

func (t *transfer) call(trap, fd uintptr) (n int, errno syscall.Errno) {
	for rest := t.p[t.n:]; ; {
		r, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)))
		if errno == 0 {
			return int(r), 0
		} else if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

func (t *transfer) read(fd uintptr) bool {
	t.n, t.errno = t.call(syscall.SYS_READ, fd)
	return t.errno != syscall.EAGAIN
}

func (t *transfer) write(fd uintptr) bool {
	for t.errno = 0; t.errno == 0 && t.n < len(t.p); {
		var n int
		n, t.errno = t.call(syscall.SYS_WRITE, fd)
		t.n += n
	}
	return t.errno != syscall.EAGAIN
}

// run transfers p. when calls t.try each time the socket is ready.
func (c *direct) run(op string, t *transfer, p []byte, when func(func(uintptr) bool) error) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.p, t.n = p, 0
	err := when(t.try)
	t.p = nil
	if failed, ok := err.(*net.OpError); ok {
		failed.Op = op
	} else if err == nil && t.errno != 0 {
		err = &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, t.errno)}
	}
	return t.n, err
}

func (c *direct) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > directBytesMax {
		return c.TCPConn.Read(p)
	}
	n, err := c.run("read", &c.in, p, c.raw.Read)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

func (c *direct) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > directBytesMax {
		return c.TCPConn.Write(p)
	}
	return c.run("write", &c.out, p, c.raw.Write)
}

// NetConn returns the connection within.
func (c *direct) NetConn() net.Conn { return c.TCPConn }
