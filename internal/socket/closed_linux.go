package socket

import (
	"net"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ClosedByPeer reports whether the other end has closed a connection, even if bytes are still unread.
func ClosedByPeer(conn *net.TCPConn) (closed bool) {
	raw, err := conn.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			poll, noWait := unix.PollFd{Fd: int32(fd), Events: unix.POLLRDHUP}, unix.Timespec{}
			n, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&poll)), 1, uintptr(unsafe.Pointer(&noWait)), 0, 0, 0)
			closed = errno == 0 && n > 0
		})
	}
	return closed || err != nil
}
