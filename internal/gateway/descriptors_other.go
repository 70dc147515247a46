//go:build !unix

package gateway

// descriptors returns a large number: the system has no such limit that can be read.
func descriptors() int { return 1 << 20 }
