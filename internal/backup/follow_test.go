package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// breaking is a target at which writing changes fails now and then, and leaves half a file.
type breaking struct {
	Target
	puts atomic.Int64
}

var errBroken = errors.New("the connection broke")

func (b *breaking) Put(ctx context.Context, name string, data []byte) error {
	if strings.HasPrefix(name, changesDir) && b.puts.Add(1)%7 == 0 {
		return errors.Join(errBroken, b.Target.Put(ctx, name, data[:len(data)/2]))
	}
	return b.Target.Put(ctx, name, data)
}

// follow follows until stop is called. It starts again when the target breaks.
func (c *cluster) follow(t *testing.T, to Target, o Following) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	o.every, o.Log = time.Nanosecond, func(string) {}
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			if err := Follow(ctx, c.Client, to, o); !errors.Is(err, errBroken) && ctx.Err() == nil {
				t.Errorf("following ended: %v", err)
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// await waits until everything up to now can be restored.
func (c *cluster) await(t *testing.T, from Target) {
	t.Helper()
	now := c.data.Version()
	c.awaitBackup(t, from, func(b *Backup) bool { return b.Through >= now })
}

// awaitBackup waits until the newest backup verifies and is as wanted.
func (c *cluster) awaitBackup(t *testing.T, from Target, wanted func(*Backup) bool) {
	t.Helper()
	for until := time.Now().Add(3 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		b, err := Open(t.Context(), from, 0)
		if err == nil && wanted(b) && b.Verify(t.Context(), &Progress{}) == nil {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("the backup is still %+v, %v", b, err)
		}
	}
}

// change makes one random change.
func (c *cluster) change(t *testing.T, r *rand.Rand) {
	t.Helper()
	key := func() string { return string(rune('a' + r.IntN(26))) }
	value := []byte(fmt.Sprint(r.Int()))
	var err error
	switch r.IntN(4) {
	case 0:
		_, err = c.Delete(t.Context(), key(), client.DeleteOptions{})
	case 1:
		_, err = c.Txn(t.Context(), client.Txn{Then: []client.Op{client.PutOp("a"+key(), value), client.PutOp("z"+key(), value)}})
	default:
		_, err = c.Put(t.Context(), key(), value, client.PutOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// values returns what each key had at a version.
func (c *cluster) values(t *testing.T, at kv.Version) map[string]string {
	t.Helper()
	all := map[string]string{}
	for item, err := range c.Scan(t.Context(), client.Range{Read: client.ReadOptions{At: at}}) {
		if err != nil {
			t.Fatal(err)
		}
		all[item.Key] = string(item.Value)
	}
	return all
}

// TestFollow restores random moments of a cluster that two writers have followed, which stopped,
// failed and started again.
func TestFollow(t *testing.T) {
	c, target := newCluster(t), &breaking{Target: directory(t.TempDir())}
	r := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		c.change(t, r)
	}
	stops := []func(){c.follow(t, target, Following{}), func() {}}
	c.await(t, target)
	begin := c.data.Version()
	var moments []kv.Version
	for i := range 300 {
		c.change(t, r)
		if r.IntN(20) == 0 {
			moments = append(moments, c.data.Version())
		}
		if i%30 == 0 {
			n := r.IntN(2)
			stops[n]()
			stops[n] = c.follow(t, target, Following{})
		}
	}
	c.await(t, target)
	stops[0]()
	stops[1]()
	for _, at := range append(moments, begin, c.data.Version()) {
		b, err := Open(t.Context(), target, at)
		if err != nil {
			t.Fatal(err)
		}
		to := newCluster(t)
		if _, err := b.Restore(t.Context(), to.Client, Order{}, &Progress{}); err != nil {
			t.Fatal(err)
		}
		if got, want := to.values(t, 0), c.values(t, at); !maps.Equal(got, want) {
			t.Fatalf("restored to %s:\n got %v\nwant %v", at, got, want)
		}
	}
	if all, err := List(t.Context(), target); err != nil || len(all) != 1 {
		t.Errorf("%d bases were written, want one; %v", len(all), err)
	}
}

// TestFollowAfterAGap has a file that was written in part, and then changes that are no longer kept.
func TestFollowAfterAGap(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	c.put(t, "a", "1", client.PutOptions{})
	stop := c.follow(t, dir, Following{})
	c.await(t, dir)
	c.put(t, "a", "2", client.PutOptions{})
	c.await(t, dir)
	stop()
	whole, err := Open(t.Context(), dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	write(t, dir.path(changesDir+"/"+changesName(whole.Through, whole.Through+1000, whole.Cluster, []byte("all"))), []byte("a part"))
	c.put(t, "a", "3", client.PutOptions{})
	stop = c.follow(t, dir, Following{})
	c.await(t, dir)
	stop()
	if b, err := Open(t.Context(), dir, 0); err != nil || b.Version != whole.Version {
		t.Errorf("after a file in part: %+v, %v", b, err)
	}

	// A backup that is damaged does not keep later changes from being archived.
	broken := baseDir + "/" + fmt.Sprintf("%020d-x%s", uint64(whole.Version)-1, indexExt)
	write(t, dir.path(broken), []byte("{"))
	c.put(t, "a", "3b", client.PutOptions{})
	stop = c.follow(t, dir, Following{})
	c.await(t, dir)
	stop()
	if err := dir.Delete(t.Context(), broken); err != nil {
		t.Fatal(err)
	}

	c.put(t, "a", "4", client.PutOptions{})
	lost := c.data.Version()
	c.put(t, "a", "5", client.PutOptions{})
	c.data.Forget()
	stop = c.follow(t, dir, Following{})
	c.await(t, dir)
	c.put(t, "a", "6", client.PutOptions{})
	c.await(t, dir)
	stop()
	all, err := List(t.Context(), dir)
	if err != nil || len(all) != 2 || all[0].Through >= lost || all[0].Gap <= lost || all[1].Gap != 0 {
		t.Fatalf("%+v, %v", all, err)
	}
	if err := all[0].Verify(t.Context(), &Progress{}); err == nil || !strings.Contains(err.Error(), "lacks the changes") {
		t.Errorf("changes are missing: %v", err)
	}
	if _, err := Open(t.Context(), dir, lost); err == nil {
		t.Error("a moment that was not archived can be restored")
	}
	if err := Prune(t.Context(), dir, Retention{Age: time.Hour}); err != nil { // the clock stands years ago
		t.Fatal(err)
	}
	if left, err := List(t.Context(), dir); err != nil || len(left) != 1 || left[0].Version != all[1].Version {
		t.Errorf("%+v are left, %v", left, err)
	}
	if left, err := listChanges(t.Context(), dir); err != nil || len(left) == 0 || left[0].to <= all[1].Version {
		t.Errorf("changes %+v are left, %v", left, err)
	}
	to := newCluster(t)
	if got, err := to.restore(t, string(dir), Order{}); err != nil || got.Written != 1 || string(to.items(t)["a"].Value) != "6" {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestFollowRenewal: a key that was renewed lives on, and one whose time was cut short does not.
func TestFollowRenewal(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	c.put(t, "in the base", "", client.PutOptions{TTL: time.Hour}) // of 2023
	stop := c.follow(t, dir, Following{})
	c.await(t, dir)
	c.put(t, "later", "", client.PutOptions{TTL: time.Hour})
	c.put(t, "short", "", client.PutOptions{TTL: 50 * year})
	c.await(t, dir)
	for key, ttl := range map[string]time.Duration{"in the base": 50 * year, "later": 50 * year, "short": time.Hour} {
		if _, err := c.Touch(t.Context(), key, ttl, client.TouchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	c.await(t, dir)
	stop()
	to := newCluster(t)
	if got, err := to.restore(t, string(dir), Order{}); err != nil || got.Written != 2 || got.Expired != 1 || to.items(t)["short"].Key != "" {
		t.Errorf("%+v, %v: %v", got, err, to.items(t))
	}
}
