// Package etcdimport copies the keys of a live etcd, with their revisions and leases, into a new
// keyspace. It reads all pages at one revision, and fails if etcd's keys change meanwhile: such a write
// would be lost when the programs move.
package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// ErrChanged is returned if a key of the source is written during the import.
var ErrChanged = errors.New("the source has changed during the import")

// etcd limits a page only by its number of keys. That number follows the size of the page before.
const (
	pageBytes   = 8 << 20
	pageKeysMin = 16
	pageKeysMax = 2000
)

// Imported describes what was copied.
type Imported struct {
	Revision int64 `json:"revision"` // of the source
	Keys     int64 `json:"keys"`
	Leases   int   `json:"leases"`
}

// Import creates a keyspace, fills it from a source and opens it. If it cannot be filled, it is dropped.
func Import(ctx context.Context, s *Source, c *client.Client, name string, order client.KeyspaceOrder, p *bulk.Progress) (Imported, error) {
	if _, err := c.Keyspace(ctx, name); err == nil {
		return Imported{}, fmt.Errorf("keyspace %[1]s exists: choose another name, "+
			"or delete it and all its keys with 'quorate keyspaces drop %[1]s'", name)
	} else if !client.IsNotFound(err) {
		return Imported{}, err
	}
	first, err := s.page(ctx, unbounded, 0, 1)
	if err != nil {
		return Imported{}, err
	}
	ttls, err := s.leases(ctx)
	if err != nil {
		return Imported{}, err
	}
	order.Stage = "loading"
	k, err := c.SetKeyspace(ctx, name, order)
	if err != nil {
		return Imported{}, err
	}
	prefix := k.PrefixB64
	if k.Prefix != nil {
		prefix = []byte(*k.Prefix)
	}
	loader := &bulk.Loader{Client: c, Keyspace: name, Revision: first.Header.Revision}
	unused, err := copyKeys(ctx, s, loader, prefix, ttls, p)
	if err != nil {
		if _, dropErr := c.DropKeyspace(context.WithoutCancel(ctx), name); dropErr != nil {
			return Imported{}, fmt.Errorf("%w\nrun 'quorate keyspaces drop %s' to delete the unfinished keyspace: %w", err, name, dropErr)
		}
		return Imported{}, fmt.Errorf("%w\nthe unfinished keyspace is being dropped", err)
	}
	if _, err := c.SetKeyspace(ctx, name, client.KeyspaceOrder{Stage: "open"}); err != nil {
		return Imported{}, err
	}
	for id := range unused {
		if _, err := c.GrantLeaseWithID(ctx, name, id, leaseTTL(ttls[id])); err != nil {
			return Imported{}, fmt.Errorf("all keys are imported, but not lease %d, which has none: %w", id, err)
		}
	}
	return Imported{Revision: loader.Revision, Keys: loader.Loaded, Leases: len(ttls)}, nil
}

func leaseTTL(granted time.Duration) time.Duration {
	return min(max(granted, kv.LeaseTTLMin), kv.LeaseTTLMax)
}

// copyKeys loads all keys at the loader's revision, and returns the leases that none of them has.
func copyKeys(ctx context.Context, s *Source, to *bulk.Loader, prefix []byte, ttls map[int64]time.Duration, p *bulk.Progress) (map[int64]bool, error) {
	unused := map[int64]bool{}
	for id := range ttls {
		unused[id] = true
	}
	checked := to.Revision
	for start, limit := unbounded, pageKeysMin; ; {
		got, err := s.page(ctx, start, to.Revision, limit)
		if err == nil {
			err = s.checkQuiet(ctx, checked, got.Header.Revision)
		}
		if err != nil {
			return nil, err
		}
		checked = max(checked, got.Header.Revision)
		size := 1
		for _, k := range got.KVs {
			size += len(k.Key) + len(k.Value)
			key := client.LoadedKey{Key: slices.Concat(prefix, k.Key), Value: k.Value, Revision: k.ModRevision, CreateRevision: k.CreateRevision, Writes: k.Version}
			if ttl, alive := ttls[k.Lease]; alive {
				key.Lease, key.LeaseTTL = k.Lease, kv.Duration(leaseTTL(ttl))
				delete(unused, k.Lease)
			} else if k.Lease != 0 {
				continue // its lease has expired since
			}
			if err := to.Add(ctx, key); err != nil {
				return nil, err
			}
		}
		p.Done.Add(int64(len(got.KVs)))
		if !got.More {
			break
		}
		start = append(got.KVs[len(got.KVs)-1].Key, 0)
		limit = min(max(pageBytes/(size/len(got.KVs)+1), pageKeysMin), pageKeysMax)
	}
	if err := to.Flush(ctx); err != nil {
		return nil, err
	}
	last, err := s.page(ctx, unbounded, 0, 1)
	if err != nil {
		return nil, err
	}
	return unused, s.checkQuiet(ctx, checked, last.Header.Revision)
}
