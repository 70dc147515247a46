//go:build unix

package socket

import (
	"errors"
	"net"
	"os"
	"syscall"
)

// AtEOF reports whether the other end has closed the connection, without reading
// from it. Unlike ClosedByPeer, it reports false while bytes are unread.
func AtEOF(nc *net.TCPConn) bool {
	raw, err := nc.SyscallConn()
	if err != nil {
		return true
	}
	gone := false
	err = raw.Control(func(fd uintptr) {
		var b [1]byte
		n, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		switch {
		case err == nil:
			gone = n == 0
		case errors.Is(err, syscall.EAGAIN), errors.Is(err, syscall.EINTR):
		default:
			gone = true
		}
	})
	return gone || err != nil
}

// Backlog returns the connections that the kernel has accepted for a listener and that
// Accept has not returned.
func Backlog(l net.Listener) []net.Conn {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	var all []net.Conn
	_ = raw.Control(func(listener uintptr) {
		for {
			fd, _, err := syscall.Accept(int(listener))
			if errors.Is(err, syscall.EINTR) || errors.Is(err, syscall.ECONNABORTED) {
				continue
			}
			if err != nil {
				return
			}
			syscall.CloseOnExec(fd)
			file := os.NewFile(uintptr(fd), "")
			if nc, err := net.FileConn(file); err == nil { // has its own descriptor
				all = append(all, nc)
			}
			_ = file.Close()
		}
	})
	return all
}
