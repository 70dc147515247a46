//go:build !linux

package gateway

import "net"

// closedByPeer cannot tell here. The edge ends the request a little later.
func closedByPeer(*net.TCPConn) bool { return false }
