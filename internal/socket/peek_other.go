//go:build !unix

package socket

import "net"

// AtEOF returns false: this system cannot report it.
func AtEOF(*net.TCPConn) bool { return false }

// Backlog returns nothing: this system cannot report it.
func Backlog(net.Listener) []net.Conn { return nil }
