// Package sample says how much of a long test to run: all of it, a sample with -short, or
// QUORATE_SOAK times as much.
package sample

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// part is which part of a test -short runs.
const part = 10

// Size returns how many of n random inputs to try.
func Size(t testing.TB, n int) int {
	t.Helper()
	if text := os.Getenv("QUORATE_SOAK"); text != "" {
		times, err := strconv.Atoi(text)
		if err != nil || times < 1 {
			t.Fatalf("QUORATE_SOAK=%q: want a number from 1", text)
		}
		return n * times
	}
	if testing.Short() {
		return max(1, n/part)
	}
	return n
}

// CrashPoints returns a function that reports whether to crash before the n-th operation:
// before every one, or with -short before one in ten, from a random one on.
func CrashPoints(t testing.TB) func(n int) bool {
	t.Helper()
	if !testing.Short() {
		return func(int) bool { return true }
	}
	offset := rand.IntN(part)
	t.Logf("-short: crashes before every %dth operation, from %d on", part, offset)
	return func(n int) bool { return n%part == offset }
}

// Unavailable ends a test that needs something this machine lacks, such as a program. The test is
// skipped, unless CI is set: there every test must run.
func Unavailable(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("CI must not skip this test: "+format, args...)
	}
	t.Skipf(format, args...)
}
