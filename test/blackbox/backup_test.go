//go:build blackbox

package blackbox

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestBackup backs up a bank while its clients transfer money between shards, a shard splits and a
// node is killed. It restores the backup into a smaller cluster: every key is as it was at the
// backup's version, and no money is missing.
func TestBackup(t *testing.T) {
	t.Parallel()
	_, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	b := openBank(t, c, seed)
	// All of this happens between the first page of the backup and its end.
	source := c.Client(t, client.Config{Transport: &interrupted{after: 3, do: func() {
		b.goOn(t, 20)
		layout := c.Layout(t)
		quorate(t, c, "shards", "split", layout.Shards[3].ID.String(), "--at", harness.KeyIn(&layout.Shards[3], "m"))
		waitShards(t, c, func(n int) bool { return n == len(layout.Shards)+1 })
		if err := c.Kill(layout.LeaderOf(&layout.Shards[5])); err != nil {
			t.Error(err)
		}
		b.goOn(t, 20)
	}}})
	dir := filepath.Join(t.TempDir(), "backup")
	target, err := backup.OpenTarget(dir, os.Getenv)
	if err != nil {
		t.Fatal(err)
	}
	written, err := backup.Write(t.Context(), source, target, &backup.Progress{})
	if err != nil {
		t.Fatal(err)
	}
	b.close()
	if got := harness.Run(t, "backup", "verify", dir); got.Code != 0 {
		t.Fatalf("verify: %+v", got)
	}

	to := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	quorate(t, to, "restore", dir)
	want, got := valuesAt(t, c.Admin(), written.Version), valuesAt(t, to.Admin(), 0)
	if !maps.Equal(got, want) {
		t.Errorf("restored %v\nwant     %v", got, want)
	}
	if maps.Equal(got, valuesAt(t, c.Admin(), 0)) {
		t.Error("nothing has changed since the backup's version")
	}
	checkBank(t, got)
}

// interrupted calls do once, before the request with which a number of pages has been asked for.
type interrupted struct {
	after int64
	do    func()

	pages atomic.Int64
	once  sync.Once
}

func (i *interrupted) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.RawQuery, "at=") && i.pages.Add(1) > i.after {
		i.once.Do(i.do)
	}
	return http.DefaultTransport.RoundTrip(r)
}

// valuesAt returns all keys with their values at a version, 0 = now.
func valuesAt(t *testing.T, c *client.Client, at kv.Version) map[string]string {
	t.Helper()
	all := map[string]string{}
	for item, err := range c.Scan(t.Context(), client.Range{Snapshot: at == 0, Read: client.ReadOptions{At: at}}) {
		if err != nil {
			t.Fatal(err)
		}
		all[item.Key] = string(item.Value)
	}
	return all
}
