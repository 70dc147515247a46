// Package cpu finds how much CPU time this process may use, and paces background work within that.
package cpu

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// Capacity returns the cores that the process may use: the least of its processors, the variable
// GOMAXPROCS and the quotas of its control groups. It reads the quotas on each call, because they can
// change. The runtime's own figure does not suffice: it is a whole number, and at least 2.
func Capacity() float64 {
	cores := float64(runtime.NumCPU())
	if n, err := strconv.Atoi(os.Getenv("GOMAXPROCS")); err == nil && n > 0 {
		cores = min(cores, float64(n))
	}
	return min(cores, quota(os.DirFS("/")))
}

// quota returns the lowest quota of the process's control group and its ancestors, +Inf if there is none.
// A container may see its own group as the root, under a path that does not exist there.
func quota(root fs.FS) float64 {
	read := func(dir, name string) string {
		text, _ := fs.ReadFile(root, path.Join(dir, name)) // a missing file sets no limit
		return strings.TrimSpace(string(text))
	}
	least := math.Inf(1)
	for line := range strings.SplitSeq(read("proc/self", "cgroup"), "\n") {
		fields := strings.SplitN(line, ":", 3)
		if len(fields) < 3 {
			continue
		}
		unified := fields[1] == ""
		if !unified && !slices.Contains(strings.Split(fields[1], ","), "cpu") {
			continue
		}
		for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
			dir := path.Join("sys/fs/cgroup", fields[1], group)
			var allowed, period string
			if unified {
				allowed, period, _ = strings.Cut(read(dir, "cpu.max"), " ")
			} else {
				allowed, period = read(dir, "cpu.cfs_quota_us"), read(dir, "cpu.cfs_period_us")
			}
			least = min(least, ratio(allowed, period))
			if group == "/" {
				break
			}
		}
	}
	return least
}

// ratio returns +Inf unless both texts are positive numbers. "max" and "-1" mean no limit.
func ratio(allowed, period string) float64 {
	a, _ := strconv.Atoi(allowed)
	p, _ := strconv.Atoi(period)
	if a <= 0 || p <= 0 {
		return math.Inf(1)
	}
	return float64(a) / float64(p)
}
