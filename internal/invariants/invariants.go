// Package invariants asserts, in tests, the numbered invariants of package comments:
//
//	if invariants.Enabled && last > ceiling {
//		invariants.Violated("S2", "version %d is above the ceiling %d", last, ceiling)
//	}
//
// Assert only what a bug can break. Bad input and damaged data get errors.
package invariants

import (
	"fmt"
	"testing"
)

// Enabled is true in test binaries, including the simulator. It is a variable, not a build tag, so
// that tests and the release share their compiled packages.
var Enabled = testing.Testing()

// Violated panics with the number of an invariant, and a description of what broke it.
func Violated(number, format string, args ...any) {
	panic("invariant " + number + " is violated: " + fmt.Sprintf(format, args...))
}
