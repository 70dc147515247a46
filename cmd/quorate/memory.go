package main

import (
	"log/slog"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/quorate-db/quorate/internal/server"
)

// machineMemory is the memory that a process can use, in bytes. An unknown figure is zero.
type machineMemory struct {
	system int64
	limit  int64 // of its container, or of its Go runtime
}

// readMachineMemory also passes the limit of the container to the Go runtime, unless GOMEMLIMIT is set.
// The runtime then collects garbage before the container is killed for it.
func readMachineMemory() (m machineMemory) {
	if system, err := memlimit.FromSystem(); err == nil {
		m.system = int64(system)
	}
	if limit, err := memlimit.FromCgroup(); err == nil && limit < math.MaxInt64 {
		m.limit = int64(limit)
		if os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(m.limit / 10 * 9) // the rest is for stacks, code and sockets
		}
	}
	if set := debug.SetMemoryLimit(-1); os.Getenv("GOMEMLIMIT") != "" && set < math.MaxInt64 && (m.limit == 0 || set < m.limit) {
		m.limit = set
	}
	return m
}

// available returns the lower of the known figures, 0 if there is none.
func (m machineMemory) available() int64 {
	if m.limit > 0 && (m.system == 0 || m.limit < m.system) {
		return m.limit
	}
	return m.system
}

// choose returns the memory for a node with the given --memory, 0 if the flag is not set. The caches
// fill slowly, so a node with more than fits would be killed long after its start. It gets what fits.
func (m machineMemory) choose(flag int64, log *slog.Logger) int64 {
	available := m.available()
	if flag == 0 {
		return server.MemoryFor(available)
	}
	// Garbage adds gcPercent to the caches, and requests need memory too.
	if most := max(available/10*6, server.MemoryMin); available > 0 && flag > most {
		log.Warn("--memory is more than fits this machine or container; using less",
			"memory", bytesShown(flag), "available", bytesShown(available), "using", bytesShown(most))
		return most
	}
	return flag
}
