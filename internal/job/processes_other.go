//go:build !linux && !darwin

package job

// processes lists nothing on this system, so only the command itself gets signals.
func processes() []process { return nil }
