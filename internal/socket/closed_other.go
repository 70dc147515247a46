//go:build !linux

package socket

import "net"

// ClosedByPeer returns false: this system cannot report it while bytes are unread.
func ClosedByPeer(*net.TCPConn) bool { return false }
