package etcd

import (
	"bytes"
	"cmp"
	"context"
	encoding "encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const largeValueBytes = 64 << 10

func largeKey(i int64) string { return fmt.Sprintf("/large/%09d", i) }

// largeValue returns a value that does not compress.
func largeValue(i int64) []byte {
	var seed [32]byte
	encoding.BigEndian.PutUint64(seed[:], uint64(i))
	value := make([]byte, largeValueBytes)
	_, _ = rand.NewChaCha8(seed).Read(value)
	return value
}

// TestLargeKeyspace fills a keyspace through the etcd port, kills its leader, lists it in pages, and
// restores its backup into another cluster. It logs the figures for docs/sizing.md. QUORATE_KEYSPACE_MIB
// sets its size, and needs five times as much disk.
func TestLargeKeyspace(t *testing.T) {
	mib, err := strconv.ParseInt(cmp.Or(os.Getenv("QUORATE_KEYSPACE_MIB"), "8"), 10, 64)
	must(t, err)
	keys := mib << 20 / largeValueBytes
	step := func(name string, do func()) {
		began := time.Now()
		do()
		t.Logf("%s: %s", name, time.Since(began).Round(10*time.Millisecond))
	}
	c, backup := startQuorate(t, 3), filepath.Join(t.TempDir(), "backup")
	c.run(t, "keyspaces", "set", "test", "--quota", "128GiB")
	c.run(t, "config", "set", "history=3h") // a backup has to end within it
	client := connect(t, c.etcd...)
	step(fmt.Sprintf("put %d MiB", mib), func() { putLarge(t, client, keys) })

	leader := c.leader(t)
	step("failover", func() {
		must(t, c.Kill(leader))
		eventually(t, "a put without the leader", func() error { return putOne(t, client, 0) })
	})
	var revisions int64
	step("list in pages", func() { revisions = listLarge(t, client, keys) })
	step("restart", func() {
		must(t, c.Start(leader))
		awaitHealth(t, c.etcd[leader-1])
	})
	step("backup", func() { c.run(t, "backup", backup) })

	for i := 1; i <= 3; i++ {
		must(t, c.Kill(i))
	}
	must(t, os.RemoveAll(filepath.Dir(c.LogPath(1))))
	to := startNodes(t, 3)
	eventually(t, "a ready node", func() error {
		_, err := request("GET", to.Endpoint(1)+"/readyz", "")
		return err
	})
	step("restore", func() { to.run(t, "restore", backup) })
	for _, address := range to.etcd {
		awaitHealth(t, address)
	}
	if got := listLarge(t, connect(t, to.etcd...), keys); got != revisions {
		t.Errorf("the revisions of the restored keys add up to %d, want %d", got, revisions)
	}
}

// run runs a command against the cluster.
func (c *cluster) run(t *testing.T, args ...string) {
	t.Helper()
	args = append(args, "--endpoint", strings.Join(c.Endpoints(), ","))
	if out, err := exec.CommandContext(t.Context(), binary(t, "QUORATE_BINARY"), args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", args, err, out)
	}
}

func putOne(t *testing.T, client *clientv3.Client, i int64) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := client.Put(ctx, largeKey(i), string(largeValue(i)))
	return err
}

func putLarge(t *testing.T, client *clientv3.Client, keys int64) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < keys && !t.Failed(); i = next.Add(1) - 1 {
				if err := putOne(t, client, i); err != nil {
					t.Errorf("key %d: %v", i, err)
				}
			}
		})
	}
	if wg.Wait(); t.Failed() {
		t.FailNow()
	}
}

// listLarge reads all keys at one revision as Kubernetes does, checks them, and returns the sum of their
// revisions.
func listLarge(t *testing.T, client *clientv3.Client, keys int64) (revisions int64) {
	began := time.Now()
	for i, at, from := int64(0), int64(0), "/large/"; i < keys; {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		page, err := client.Get(ctx, from, clientv3.WithRange("/large0"), clientv3.WithLimit(100), clientv3.WithRev(at))
		cancel()
		if must(t, err); i == 0 {
			t.Logf("the first page: %s", time.Since(began).Round(time.Millisecond))
		}
		if page.Count != keys-i || len(page.Kvs) == 0 || page.More != (int64(len(page.Kvs)) < keys-i) {
			t.Fatalf("from key %d of %d: %d keys, count %d, more %t", i, keys, len(page.Kvs), page.Count, page.More)
		}
		for _, item := range page.Kvs {
			if string(item.Key) != largeKey(i) || !bytes.Equal(item.Value, largeValue(i)) {
				t.Fatalf("%s is at %d, or has a wrong value", item.Key, i)
			}
			i, from, revisions = i+1, string(item.Key)+"\x00", revisions+item.ModRevision
		}
		at = cmp.Or(at, page.Header.Revision)
	}
	return revisions
}
