//go:build blackbox

package blackbox

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

const (
	megabyte = 1_000_000
	// inMemoryMax is the size up to which a disk is in memory. Larger ones are ext4, and need root.
	inMemoryMax = 200 * megabyte
	// spaceWait bounds the wait for space to return: the history, then two minutes, and a slow machine.
	spaceWait = 5 * time.Minute
)

// withMounts runs the calling test again in a process with mounts of its own, which end with it. It
// reports whether the caller is that process.
func withMounts(t *testing.T) bool {
	const inside = "QUORATE_TEST_MOUNTS"
	if os.Getenv(inside) != "" {
		return true
	}
	t.Parallel() // these tests mostly wait for space
	cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=0", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), inside+"=1", "QUORATE_BINARY="+harness.Binary(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	out, err := cmd.CombinedOutput()
	switch {
	case cmd.Process == nil:
		sample.Unavailable(t, "this process may not mount file systems: %v", err)
	case err != nil:
		t.Fatalf("%v\n%s", err, out)
	default:
		t.Logf("%s", out)
	}
	return false
}

// onDisks starts a cluster with default settings whose nodes each have a disk of the given size.
func onDisks(t *testing.T, s harness.Shape, size int64) (c *harness.Cluster, disks []string) {
	s.DataDir = t.TempDir()
	for i := 1; i <= s.Nodes; i++ {
		disk := filepath.Join(s.DataDir, localcluster.Name(i))
		commands := [][]string{{"mkdir", disk}, {"mount", "-t", "tmpfs", "-o", fmt.Sprint("size=", size), "disk", disk}}
		if image := disk + ".image"; size > inMemoryMax {
			commands = [][]string{
				{"mkdir", disk}, {"truncate", "-s", fmt.Sprint(size), image},
				{"mkfs.ext4", "-q", "-m", "0", "-N", "20000", image}, {"mount", "-o", "loop", image, disk},
			}
		}
		for _, words := range commands {
			if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
				t.Fatalf("%v: %v: %s", words, err, out)
			}
		}
		t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
		disks = append(disks, disk)
	}
	return harness.Start(t, s), disks
}

func usedOn(t *testing.T, disks []string) (sum int64) {
	for _, disk := range disks {
		var fs syscall.Statfs_t
		if err := syscall.Statfs(disk, &fs); err != nil {
			t.Fatal(err)
		}
		sum += int64(fs.Blocks-fs.Bfree) * fs.Bsize
	}
	return sum
}

func mustRun(t *testing.T, c *harness.Cluster, args ...string) string {
	t.Helper()
	done := harness.RunFor(t, 2*time.Hour, append(args, "--endpoint", strings.Join(c.Endpoints(), ","))...)
	if done.Code != 0 {
		nodes := harness.Run(t, "nodes", "--disks", "--endpoint", c.Endpoint(1))
		t.Fatalf("%v: %+v\n%s", args, done, nodes.Stdout)
	}
	return done.Stdout
}

func await(t *testing.T, what string, check func(ctx context.Context) error) {
	t.Helper()
	if err := harness.Await(t.Context(), spaceWait, check); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// loadPatiently continues a load that was refused for lack of space. A fast machine fills a very small
// disk in less time than the first moves take.
func loadPatiently(t *testing.T, c *harness.Cluster, load []string) {
	from, resume := "0", regexp.MustCompile(`continue with --from (\d+)`)
	await(t, "all data is loaded", func(context.Context) error {
		done := harness.RunFor(t, spaceWait, slices.Concat(load, []string{"--from", from, "--endpoint", strings.Join(c.Endpoints(), ",")})...)
		if done.Code == 0 {
			return nil
		}
		if m := resume.FindStringSubmatch(done.Stderr); m != nil {
			from = m[1]
		}
		return fmt.Errorf("%+v", done)
	})
}

// TestFiveDisks loads far more data than one disk holds, reads it back, deletes it, and waits for the
// space. QUORATE_DISKS has the megabytes of a disk and of the data, and the number of copies.
func TestFiveDisks(t *testing.T) {
	if !withMounts(t) {
		return
	}
	disk, data, copies := int64(120), int64(200), 1
	sizes := os.Getenv("QUORATE_DISKS")
	if sizes != "" {
		if _, err := fmt.Sscan(sizes, &disk, &data, &copies); err != nil {
			t.Fatalf("QUORATE_DISKS=%q: %v", sizes, err)
		}
	}
	c, disks := onDisks(t, harness.Shape{Nodes: 5, ReplicationFactor: copies}, disk*megabyte)
	empty := usedOn(t, disks)
	load := []string{"bench", "load", "--bytes", fmt.Sprint(data * megabyte), "--key-prefix", "data/", "--retry"}
	if sizes != "" {
		mustRun(t, c, load...)
	} else {
		load = append(load, "--value-size", "32768")
		loadPatiently(t, c, load)
	}
	full := usedOn(t, disks)
	t.Logf("%d MB used:\n%s", full/megabyte, mustRun(t, c, "nodes", "--disks"))
	mustRun(t, c, append(load, "--verify")...)
	mustRun(t, c, "config", "set", "history=1s")
	mustRun(t, c, "del", "--prefix", "data/")
	await(t, "the space returns", func(context.Context) error {
		if used := usedOn(t, disks); used-empty > (full-empty)/4 {
			return fmt.Errorf("%d of %d bytes are still used, %d when empty\n%s", used, full, empty, mustRun(t, c, "nodes", "--disks"))
		}
		return nil
	})
}

// TestLeaveFullDisks: clients fill all disks of a cluster, and then another program takes the rest.
// Deletes and settings must work, and writes must resume without a restart.
func TestLeaveFullDisks(t *testing.T) {
	if !withMounts(t) {
		return
	}
	c, disks := onDisks(t, harness.Shape{Nodes: 3, Shards: 2}, 100*megabyte)
	db, ctx, value := c.Client(t, client.Config{Timeout: time.Minute}), t.Context(), make([]byte, 64<<10)
	put := func(ctx context.Context, key string) error {
		_, _ = rand.Read(value) // never fails
		_, err := db.Put(ctx, key, value, client.PutOptions{})
		return err
	}
	reported := func(code string, want bool) func(context.Context) error {
		return func(ctx context.Context) error {
			problems, err := db.Problems(ctx)
			if err == nil && slices.ContainsFunc(problems, func(p client.Problem) bool { return p.Code == code }) != want {
				err = fmt.Errorf("the problems are %+v", problems)
			}
			return err
		}
	}
	for _, key := range []string{"0", "A", "a", "z"} { // two in each shard
		if err := put(ctx, key); err != nil {
			t.Fatal(err)
		}
	}
	written := 0
	await(t, "writes are refused, and that is reported", func(ctx context.Context) error {
		for ; put(ctx, fmt.Sprintf("data/%05d", written)) == nil; written++ {
		}
		return reported("disk-full", true)(ctx)
	})
	if written*len(value) < 40*megabyte {
		t.Errorf("only %d values fit", written)
	}
	for _, disk := range disks {
		var fs syscall.Statfs_t
		if err := syscall.Statfs(disk, &fs); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(disk, "other"), make([]byte, max(int64(fs.Bavail)*fs.Bsize-megabyte, 0)), 0o600); err != nil {
			t.Log(err) // a node has used some of it meanwhile
		}
	}
	await(t, "writes are refused", func(ctx context.Context) error {
		if err := put(ctx, "data/more"); client.CodeOf(err) != kv.CodeStorageFull {
			return fmt.Errorf("a write: %v", err)
		}
		return nil
	})

	if _, err := db.Delete(ctx, "0", client.DeleteOptions{}); err != nil {
		t.Errorf("a delete: %v", err)
	}
	if res, err := db.DeleteAtomic(ctx, client.Range{Start: "A", End: "b"}); err != nil || res.Deleted != 2 {
		t.Errorf("a delete in two shards: %+v, %v", res, err)
	}
	mustRun(t, c, "config", "set", "history=1s")
	mustRun(t, c, "del", "--prefix", "data/")
	await(t, "writes resume", func(ctx context.Context) error { return put(ctx, "again") })
	await(t, "the problem ends", reported("disk-full", false))
	if item, err := db.Get(ctx, "z", client.ReadOptions{}); err != nil || len(item.Value) != len(value) {
		t.Errorf("the key that was not deleted: %v", err)
	}
}
