package gateway

import (
	"net"

	"golang.org/x/sys/unix"
)

// closedByPeer reports whether the other end has closed a connection, even if bytes are still unread.
func closedByPeer(conn *net.TCPConn) (closed bool) {
	raw, err := conn.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			closed = err == nil && n > 0
		})
	}
	return closed || err != nil
}
