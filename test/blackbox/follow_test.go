//go:build blackbox

package blackbox

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestFollow archives the changes of a bank while a node is killed, with interruptions. It restores
// several moments: every key is as it was, and no money is missing.
func TestFollow(t *testing.T) {
	t.Parallel()
	_, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	b := openBank(t, c, seed)
	target, err := backup.OpenTarget(filepath.Join(t.TempDir(), "backup"), os.Getenv)
	if err != nil {
		t.Fatal(err)
	}
	// archived follows until everything up to now can be restored.
	archived := func() kv.Version {
		now, err := c.Admin().Page(t.Context(), client.Range{Snapshot: true, Limit: 1}, "")
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			done <- backup.Follow(ctx, c.Admin(), target, backup.Following{Log: func(text string) { t.Log(text) }})
		}()
		harness.Eventually(t, "archived changes", func(context.Context) error {
			_, err := backup.Open(t.Context(), target, now.At)
			return err
		})
		stop()
		<-done
		return now.At
	}
	base, err := backup.Write(t.Context(), c.Admin(), target, &backup.Progress{})
	if err != nil {
		t.Fatal(err)
	}
	moments := []kv.Version{base.Version, archived()}
	b.goOn(t, 20)
	layout := c.Layout(t)
	if err := c.Kill(layout.LeaderOf(&layout.Shards[5])); err != nil {
		t.Fatal(err)
	}
	b.goOn(t, 20)
	moments = append(moments, archived())
	b.goOn(t, 20)
	moments = append(moments, archived())
	b.close()

	to := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	for _, at := range moments {
		if _, err := to.Admin().DeleteAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		from, err := backup.Open(t.Context(), target, at)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := from.Restore(t.Context(), to.Admin(), backup.Order{}, &backup.Progress{}); err != nil {
			t.Fatal(err)
		}
		want, got := valuesAt(t, c.Admin(), at), valuesAt(t, to.Admin(), 0)
		if !maps.Equal(got, want) {
			t.Errorf("restored %v\nwant     %v", got, want)
		}
		checkBank(t, got)
	}
}
