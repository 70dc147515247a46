// Package socket reads and writes TCP connections at less cost than package net does.
//
// Package net treats each system call as one that may block. The runtime wakes its monitor thread for that,
// which then polls every 20 µs and passes the caller's processor to another thread. On a machine that is short
// of CPU time, that cost is significant. But Go's sockets never block, so small transfers can skip all that.
//
// It also reports what package net does not: that a peer has closed, and what waits to be accepted.
package socket
