//go:build !planted

package raftnode

import "github.com/quorate-db/quorate/raftnode/peer"

// See package planted: in this build the faults have no effect.

func plantHost(*Host)   {}
func plantRead(*reader) {}

func plantHandler(_ *Host, _ peer.Method, handler peer.Handler) peer.Handler { return handler }
