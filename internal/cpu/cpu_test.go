package cpu

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestQuota(t *testing.T) {
	for _, c := range []struct {
		name, groups string
		files        map[string]string
		want         float64
	}{
		{"no control groups", "", nil, math.Inf(1)},
		{"no limit", "0::/a", map[string]string{"a/cpu.max": "max 100000"}, math.Inf(1)},
		{"a lower limit above", "0::/a/b", map[string]string{"a/b/cpu.max": "400 100", "a/cpu.max": "150 100"}, 1.5},
		{"version 1", "3:cpuset:/x\n1:cpu:/a\n0::/", map[string]string{
			"cpu/a/cpu.cfs_quota_us": "2000", "cpu/a/cpu.cfs_period_us": "20000",
			"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000",
		}, 0.1},
		{"version 1 in a container", "2:cpu,cpuacct:/docker/1f", map[string]string{
			"cpu,cpuacct/cpu.cfs_quota_us": "50", "cpu,cpuacct/cpu.cfs_period_us": "100",
		}, 0.5},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups + "\n")}}
		for name, text := range c.files {
			root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got := quota(root); got != c.want {
			t.Errorf("%s: %v cores, want %v", c.name, got, c.want)
		}
	}
}
