//go:build !linux || race

package socket

import "net"

// Direct returns conn. The race detector learns from package syscall that a write precedes its read.
func Direct(conn net.Conn) net.Conn { return conn }
