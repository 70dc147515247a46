package main

import (
	"bytes"
	"log/slog"
	"testing"
)

func TestChooseMemory(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, tc := range []struct {
		machine    machineMemory
		flag, want int64
		warns      bool
	}{
		{machineMemory{}, 0, 48 * mib, false},
		{machineMemory{system: 4 * gib}, 0, 128 * mib, false},
		{machineMemory{system: 256 * gib}, 0, 512 * mib, false},
		{machineMemory{system: 256 * gib, limit: 512 * mib}, 0, 48 * mib, false},
		{machineMemory{system: 256 * gib, limit: 120 * mib}, 0, 20 * mib, false},
		{machineMemory{system: 1 * gib, limit: 64 * gib}, 0, 48 * mib, false},
		{machineMemory{system: 256 * gib}, 32 * gib, 32 * gib, false},
		{machineMemory{system: 256 * gib, limit: 10 * gib}, 32 * gib, 6 * gib, true},
		{machineMemory{}, 32 * gib, 32 * gib, false},
	} {
		var out bytes.Buffer
		if got := tc.machine.choose(tc.flag, slog.New(slog.NewTextHandler(&out, nil))); got != tc.want || out.Len() > 0 != tc.warns {
			t.Errorf("%+v: got %d, and the log has %q", tc, got, &out)
		}
	}
}
