//go:build !linux

package job

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	adopts  = false
	clockID = unix.CLOCK_MONOTONIC
)

func adoptOrphans() error { return nil }

func executable() (string, error) { return os.Executable() }

func commandAttributes() *syscall.SysProcAttr { return nil }
