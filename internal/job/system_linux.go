package job

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// adopts reports whether adoptOrphans has an effect.
	adopts = true
	// clockID is a clock that goes on while the machine is suspended.
	clockID = unix.CLOCK_BOOTTIME
)

// adoptOrphans makes this process the parent of descendants whose own parent ends.
func adoptOrphans() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become the reaper of the command's processes: %w", err)
	}
	return nil
}

// executable returns a path that stays valid if an upgrade replaces the file.
func executable() (string, error) { return "/proc/self/exe", nil }

// commandAttributes ends at least the command itself if both supervisor and caller are killed.
func commandAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// processes lists all processes, as proc_pid_stat(5) describes them. Zombies count: their other threads
// may still run.
func processes() []process {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil // these are the ids of another namespace
	}
	entries, _ := os.ReadDir("/proc")
	var table []process
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")
		// The name, in parentheses, may contain any character. Field 3 follows it.
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		const parentField, startField = 4 - 3, 22 - 3
		if len(fields) <= startField {
			continue // it has ended
		}
		parent, _ := strconv.Atoi(string(fields[parentField]))
		started, _ := strconv.ParseInt(string(fields[startField]), 10, 64)
		table = append(table, process{identity{pid, started}, parent})
	}
	return table
}
