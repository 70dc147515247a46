//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestWatch watches all keys while clients write, a shard is split, and each node is killed in turn.
// Every acknowledged write arrives once, in order for each key, with the version that it replaced.
func TestWatch(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 4})
	w := &watched{acked: map[string]kv.Version{}, seen: map[string]kv.Version{}, began: make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var clients, watch sync.WaitGroup
	watch.Go(func() { w.watch(ctx, t, c.Client(t, client.Config{})) })
	<-w.began
	stop := make(chan struct{})
	for i := range 4 {
		db := c.Client(t, client.Config{})
		clients.Go(func() { w.write(t, db, i, stop) })
	}
	goOn := func() {
		t.Helper()
		until := w.count.Load() + 200
		harness.Eventually(t, "writes", func(context.Context) error {
			if n := w.count.Load(); n < until {
				return fmt.Errorf("%d of %d", n, until)
			}
			return nil
		})
	}
	goOn()
	quorate(t, c, "shards", "split", c.Layout(t).Shards[1].ID.String())
	for node := range 3 {
		goOn()
		if err := c.Kill(node + 1); err != nil {
			t.Fatal(err)
		}
		goOn()
		if err := c.Start(node + 1); err != nil {
			t.Fatal(err)
		}
		c.WaitReady(t)
	}
	close(stop)
	clients.Wait()
	harness.Eventually(t, "all changes", func(context.Context) error { return w.missing() })
	cancel()
	watch.Wait()
	t.Logf("%d writes were watched", w.count.Load())
}

// watched compares writes with what a watch returns.
type watched struct {
	began chan struct{}
	count atomic.Int64 // of acknowledged writes

	mu    sync.Mutex
	acked map[string]kv.Version // of a key and value
	seen  map[string]kv.Version // likewise
}

// write writes numbers to a separate set of keys, in all shards.
func (w *watched) write(t *testing.T, db *client.Client, id int, stop <-chan struct{}) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		key, value := fmt.Sprintf("%c/%d", "05AFMVaemz"[n%10], id), fmt.Sprint(n)
		res, err := db.Put(context.Background(), key, []byte(value), client.PutOptions{})
		if err != nil {
			t.Errorf("put %s: %v", key, err)
			return
		}
		w.mu.Lock()
		w.acked[key+"="+value] = res.Version
		w.mu.Unlock()
		w.count.Add(1)
	}
}

func (w *watched) watch(ctx context.Context, t *testing.T, db *client.Client) {
	latest := map[string]kv.Version{}
	var once sync.Once
	for e, err := range db.Watch(ctx, client.Watch{}) {
		switch {
		case err != nil && ctx.Err() == nil:
			t.Errorf("the watch ends: %v", err)
			return
		case e.Type == client.EventMark:
			once.Do(func() { close(w.began) })
		case e.Type == client.EventPut:
			if e.Previous != latest[e.Key] || e.Version <= e.Previous {
				t.Errorf("%s at %s replaces %s, and %s was seen last", e.Key, e.Version, e.Previous, latest[e.Key])
			}
			latest[e.Key] = e.Version
			w.mu.Lock()
			w.seen[e.Key+"="+string(e.Value)] = e.Version
			w.mu.Unlock()
		}
	}
}

// missing returns an error until each acknowledged write was seen at its version.
func (w *watched) missing() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for write, version := range w.acked {
		if w.seen[write] != version {
			return fmt.Errorf("%s at %s was seen at %s", write, version, w.seen[write])
		}
	}
	return nil
}
