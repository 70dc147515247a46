//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/test/harness"
)

// TestLeasesAndTheirBackup uses a keyspace through the command line and the client, and restores it into
// another cluster with its revisions and leases.
func TestLeasesAndTheirBackup(t *testing.T) {
	t.Parallel()
	from, ctx := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}), t.Context()
	db := from.Admin()
	quorate(t, from, "keyspaces", "create", "app", "--quota", "1MiB")
	lease, err := db.GrantLease(ctx, "app", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	quorate(t, from, "put", "app/leased", "1", "--lease", strconv.FormatInt(lease.ID, 10))
	for _, key := range []string{"app/kept", "app/kept", "plain"} {
		quorate(t, from, "put", key, "2")
	}
	if item, err := db.Get(ctx, "app/leased", client.ReadOptions{}); err != nil || item.Lease != lease.ID || item.Revision == 0 {
		t.Fatalf("%+v, %v", item, err)
	}
	if _, err := db.Put(ctx, "app/large", []byte(strings.Repeat("x", 2<<20)), client.PutOptions{}); client.CodeOf(err) != "storage_full" {
		t.Errorf("a put beyond the quota: %v", err)
	}
	dir := filepath.Join(t.TempDir(), "backup")
	quorate(t, from, "backup", dir)

	to := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	quorate(t, to, "restore", dir)
	want, got := itemsWithoutVersions(t, db), itemsWithoutVersions(t, to.Admin())
	if !reflect.DeepEqual(got, want) || len(got) != 3 || got[0].Writes != 2 {
		t.Errorf("restored %+v\nwant     %+v", got, want)
	}
	db = to.Admin()
	if k, err := db.Keyspace(ctx, "app"); err != nil || k.Stage != "open" || k.QuotaBytes != 1<<20 {
		t.Errorf("%+v, %v", k, err)
	}
	if all, err := db.Leases(ctx, "app"); err != nil || len(all) != 1 || all[0].ID != lease.ID || all[0].Keys != 1 {
		t.Errorf("leases %+v, %v", all, err)
	}
	quorate(t, to, "leases", "renew", "app", strconv.FormatInt(lease.ID, 10))
	if revoked, err := db.RevokeLease(ctx, "app", lease.ID); err != nil || revoked.Deleted != 1 {
		t.Errorf("%+v, %v", revoked, err)
	}
	if err := db.KeepAlive(ctx, "app", lease.ID); !client.IsNotFound(err) {
		t.Errorf("keeping a revoked lease alive: %v", err)
	}

	short, err := db.GrantLease(ctx, "app", 2*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the lease expires", func(ctx context.Context) error {
		if _, err := db.Lease(ctx, "app", short.ID); !client.IsNotFound(err) {
			return errors.Join(errors.New("it is not gone"), err)
		}
		return nil
	})
}

func itemsWithoutVersions(t *testing.T, c *client.Client) (all []client.Item) {
	t.Helper()
	for item, err := range c.Scan(t.Context(), client.Range{}) {
		if err != nil {
			t.Fatal(err)
		}
		item.Version = 0
		all = append(all, item)
	}
	return all
}

func TestPythonKeyspaces(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	if err := <-startPython(t, "test_keyspaces", "QUORATE_ENDPOINT="+strings.Join(c.Endpoints(), ",")); err != nil {
		t.Fatal(err)
	}
}

// TestFollowingAKeyspace creates a keyspace while a backup follows the cluster.
func TestFollowingAKeyspace(t *testing.T) {
	t.Parallel()
	from, dir := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}), t.TempDir()
	target, err := backup.OpenTarget(dir, os.Getenv)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- backup.Follow(ctx, from.Admin(), target, backup.Following{Log: func(string) {}}) }()
	defer func() {
		cancel()
		t.Log("following ended:", <-ended)
	}()
	await := func(what string, done func(*backup.Backup) bool) {
		harness.Eventually(t, what, func(ctx context.Context) error {
			b, err := backup.Open(ctx, target, 0)
			if err == nil && !done(b) {
				err = errors.New("not yet")
			}
			return err
		})
	}
	await("a base", func(*backup.Backup) bool { return true })
	quorate(t, from, "keyspaces", "create", "app")
	quorate(t, from, "put", "app/a", "1")
	await("a base with the keyspace", func(b *backup.Backup) bool { return len(b.Keyspaces) == 1 && b.Keyspaces[0].Stage == "open" })
	lease, err := from.Admin().GrantLease(ctx, "app", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	put, err := from.Admin().Put(ctx, "app/b", []byte("2"), client.PutOptions{Lease: lease.ID})
	if err != nil {
		t.Fatal(err)
	}
	await("the change", func(b *backup.Backup) bool { return b.Through >= put.Version })

	to := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	quorate(t, to, "restore", dir)
	if want, got := itemsWithoutVersions(t, from.Admin()), itemsWithoutVersions(t, to.Admin()); !reflect.DeepEqual(got, want) || len(got) != 2 || got[1].Lease != lease.ID {
		t.Errorf("restored %+v\nwant     %+v", got, want)
	}
}
