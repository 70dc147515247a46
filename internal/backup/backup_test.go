package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/test/memdata"
)

// cluster is the HTTP edge over a map that is said to be three shards.
type cluster struct {
	*client.Client
	data *memdata.Store
	url  string
	id   atomic.Value // string
	// answered is called after each request.
	answered atomic.Value // func(*http.Request)
}

// named is a cluster whose id a test can change.
type named struct {
	*clusterState
	id *atomic.Value
}

type clusterState = memdata.Cluster

func (n named) Cluster(ctx context.Context) (kv.ClusterInfo, error) {
	info, err := n.clusterState.Cluster(ctx)
	info.ID = n.id.Load().(string)
	return info, err
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{data: memdata.New(1, 7)}
	c.answered.Store(func(*http.Request) {})
	c.id.Store("memory")
	state := &memdata.Cluster{}
	var shards []kv.ShardInfo
	for i, start := range []string{"", "g", "p"} {
		shards = append(shards, kv.ShardInfo{Descriptor: &kvpb.ShardDescriptor{Shard: uint64(i + 2), Start: []byte(start)}, Keys: 10})
	}
	state.Set(nil, shards)
	edge := httpd.New(httpd.Options{Data: c.data, Cluster: named{state, &c.id}, Admin: memdata.NewAdmin(state), Health: state, Self: 1}).Handler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		edge.ServeHTTP(w, r)
		c.answered.Load().(func(*http.Request))(r)
	}))
	t.Cleanup(server.Close)
	c.url = server.URL
	var err error
	if c.Client, err = client.New(client.Config{Endpoints: []string{server.URL}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (c *cluster) put(t *testing.T, key, value string, o client.PutOptions) {
	t.Helper()
	if _, err := c.Put(t.Context(), key, []byte(value), o); err != nil {
		t.Fatal(err)
	}
}

// items returns all keys, without what a restore changes: versions.
func (c *cluster) items(t *testing.T) map[string]client.Item {
	t.Helper()
	all := map[string]client.Item{}
	for item, err := range c.Scan(t.Context(), client.Range{}) {
		if err != nil {
			t.Fatal(err)
		}
		item.Version = 0
		all[item.Key] = item
	}
	return all
}

// year is long: the clock of memdata stands in 2023.
const year = 365 * 24 * time.Hour

// fill writes keys of all kinds.
func (c *cluster) fill(t *testing.T) {
	t.Helper()
	for hundreds := range 15 {
		var ops []client.Op
		for i := range 100 {
			ops = append(ops, client.PutOp(fmt.Sprintf("many/%02d%02d", hundreds, i), []byte("v")))
		}
		if _, err := c.Batch(t.Context(), ops); err != nil {
			t.Fatal(err)
		}
	}
	c.put(t, "empty", "", client.PutOptions{})
	c.put(t, "\x00\xff/binary\n", "\xff\x00\n", client.PutOptions{ContentType: "image/png"})
	c.put(t, "z/large", strings.Repeat("\x01", kv.ValueBytesMax), client.PutOptions{}) // JSON needs six times as much
	c.put(t, "z/typed", "<p>", client.PutOptions{ContentType: "text/html; charset=utf-8"})
	c.put(t, "z/mortal", "m", client.PutOptions{TTL: 50 * year})
	c.put(t, "z/expired", "x", client.PutOptions{TTL: time.Hour})
}

func (c *cluster) backup(t *testing.T, dir string) *Backup {
	t.Helper()
	b, err := Write(t.Context(), c.Client, directory(dir), &Progress{})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (c *cluster) restore(t *testing.T, dir string, o Order) (Restored, error) {
	t.Helper()
	b, err := Open(t.Context(), directory(dir), 0)
	if err != nil {
		return Restored{}, err
	}
	return b.Restore(t.Context(), c.Client, o, &Progress{})
}

func TestRoundTrip(t *testing.T) {
	from, to, dir := newCluster(t), newCluster(t), t.TempDir()
	from.fill(t)
	written := from.backup(t, dir)
	opened, err := Open(t.Context(), directory(dir), 0)
	if err != nil || !reflect.DeepEqual(written, opened) || opened.Keys != 1506 || opened.Cluster != "memory" {
		t.Fatalf("opened %+v, %v; written %+v", opened, err, written)
	}
	var p Progress
	if err := opened.Verify(t.Context(), &p); err != nil || p.Done.Load() != 1506 {
		t.Fatalf("%v after %d keys", err, p.Done.Load())
	}
	got, err := to.restore(t, dir, Order{})
	if want := (Restored{Written: 1505, Expired: 1, Cluster: 1505}); err != nil || got != want {
		t.Fatalf("%+v, %v", got, err)
	}
	want, have := from.items(t), to.items(t)
	delete(want, "z/expired")
	// The time to live goes on while the backup lies there.
	mortal, left := have["z/mortal"], time.Until(want["z/mortal"].Expires)
	if lives := mortal.Expires.Sub(time.UnixMilli(1_700_000_000_000)); (lives - left).Abs() > time.Hour {
		t.Errorf("restored with a time to live of %s instead of %s", lives, left)
	}
	mortal.Expires = want["z/mortal"].Expires
	have["z/mortal"] = mortal
	for key, item := range want {
		if !reflect.DeepEqual(have[key], item) {
			t.Errorf("%q: restored as %.100v, was %.100v", key, have[key], item)
		}
	}
}

func TestExistingKeys(t *testing.T) {
	from, to, dir := newCluster(t), newCluster(t), t.TempDir()
	for _, key := range []string{"a/1", "a/2", "b/1"} {
		from.put(t, key, "old", client.PutOptions{})
	}
	from.backup(t, dir)
	to.put(t, "a/1", "new", client.PutOptions{})
	if _, err := to.restore(t, dir, Order{}); !errors.Is(err, ErrKeysExist) || to.data.Len() != 1 {
		t.Fatalf("into a cluster with keys: %v, %d keys", err, to.data.Len())
	}
	for _, step := range []struct {
		order Order
		want  Restored
		first string
	}{
		{Order{Prefix: "b/"}, Restored{Written: 1, Cluster: 1}, "new"},
		{Order{Existing: bulk.Keep}, Restored{Written: 1, Kept: 2, Cluster: 3}, "new"},
		{Order{Existing: bulk.Replace, Prefix: "a/"}, Restored{Written: 2, Cluster: 2}, "old"},
	} {
		got, err := to.restore(t, dir, step.order)
		if first := string(to.items(t)["a/1"].Value); err != nil || got != step.want || first != step.first {
			t.Errorf("%+v: %+v, %v, a/1 is %s", step.order, got, err, first)
		}
	}
}

// TestDamage flips bits of every file, cuts it off and removes it. None of that is restored.
func TestDamage(t *testing.T) {
	from, to, dir := newCluster(t), newCluster(t), t.TempDir()
	for _, key := range []string{"a", "h", "q"} {
		from.put(t, key, "value of "+key, client.PutOptions{})
	}
	from.backup(t, dir)
	paths, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err != nil || len(paths) < 2 {
		t.Fatalf("%q, %v", paths, err)
	}
	for _, path := range paths {
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		refused := func(what string) {
			t.Helper()
			if _, err := to.restore(t, dir, Order{}); err == nil || to.data.Len() > 0 {
				t.Fatalf("%s with %s: %v, %d keys restored", filepath.Base(path), what, err, to.data.Len())
			}
			if b, err := Open(t.Context(), directory(dir), 0); err == nil && b.Verify(t.Context(), &Progress{}) == nil {
				t.Fatalf("%s with %s is verified", filepath.Base(path), what)
			}
		}
		for at := 0; at < len(whole); at += 7 {
			damaged := append([]byte(nil), whole...)
			damaged[at] ^= 1 << (at % 8)
			write(t, path, damaged)
			refused(fmt.Sprintf("bit %d of byte %d (%q) flipped", at%8, at, whole[at]))
		}
		write(t, path, whole[:len(whole)/2])
		refused("half of its content")
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		refused("no content")
		write(t, path, whole)
	}
	if _, err := to.restore(t, dir, Order{}); err != nil {
		t.Fatalf("repaired: %v", err)
	}
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestBackupsAreKept: an unfinished backup leaves nothing, and does not replace a complete one.
func TestBackupsAreKept(t *testing.T) {
	c, dir := newCluster(t), t.TempDir()
	c.put(t, "a", "1", client.PutOptions{})
	first := c.backup(t, dir)

	c.answered.Store(func(r *http.Request) {
		if strings.Contains(r.URL.RawQuery, "snapshot=true") {
			c.data.Txn(t.Context(), &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte("b")}}}, nil)
			c.data.Forget()
		}
	})
	if _, err := Write(t.Context(), c.Client, directory(dir), &Progress{}); err == nil || !strings.Contains(err.Error(), "quorate config set history=21m") {
		t.Fatalf("a backup that is slower than the history: %v", err)
	}
	c.answered.Store(func(*http.Request) {})
	if b, err := Open(t.Context(), directory(dir), 0); err != nil || b.Version != first.Version {
		t.Fatalf("%+v, %v", b, err)
	}

	write(t, filepath.Join(dir, baseDir, fmt.Sprintf("%020d-INTERRUPTED-0001.zst", 1)), nil)
	c.put(t, "a", "2", client.PutOptions{})
	second := c.backup(t, dir)
	c.put(t, "a", "3", client.PutOptions{})
	third := c.backup(t, dir)
	if err := Prune(t.Context(), directory(dir), Retention{Count: 2}); err != nil {
		t.Fatal(err)
	}
	left, err := os.ReadDir(filepath.Join(dir, baseDir))
	if err != nil || len(left) != 4 || baseVersion(left[0].Name()) != second.Version || baseVersion(left[3].Name()) != third.Version {
		t.Errorf("%v are left; %v", left, err)
	}
}
