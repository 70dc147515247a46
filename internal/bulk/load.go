package bulk

import (
	"context"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// Loader fills a keyspace that is loading, in batches.
type Loader struct {
	Client   *client.Client
	Keyspace string
	Revision int64 // of the source
	Loaded   int64 // keys that were written

	batch []client.LoadedKey
	bytes int
}

// Add writes a key, now or with later ones.
func (l *Loader) Add(ctx context.Context, key client.LoadedKey) error {
	size := len(key.Key) + len(key.Value)
	if len(l.batch) == kv.OpsMax || l.bytes+size > batchBytes {
		if err := l.Flush(ctx); err != nil {
			return err
		}
	}
	l.batch, l.bytes = append(l.batch, key), l.bytes+size
	return nil
}

// Flush writes the keys that wait.
func (l *Loader) Flush(ctx context.Context) error {
	if len(l.batch) == 0 {
		return nil
	}
	if err := Patiently(ctx, func() error { return l.Client.LoadKeyspace(ctx, l.Keyspace, l.batch, l.Revision) }); err != nil {
		return err
	}
	l.Loaded += int64(len(l.batch))
	l.batch, l.bytes = nil, 0
	return nil
}
