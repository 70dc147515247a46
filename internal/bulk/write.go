package bulk

import (
	"context"
	"encoding/json"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

const (
	// writersMax is how many batches are written at once.
	writersMax = 8
	// batchBytes bounds the keys and values of a batch, unless it has only one. JSON may need six times as
	// much.
	batchBytes = 1 << 20
)

// Counts is the result of Write.
type Counts struct {
	Written int64
	Kept    int64 // puts with IfAbsent whose key existed
	// Resent counts those of Kept that were sent again after an unknown outcome. The first attempt
	// may have written them.
	Resent int64
}

// writer is a Write under way.
type writer struct {
	client                *client.Client
	written, kept, resent atomic.Int64
}

// Write applies the puts that produce passes to put, in batches. Several batches are written at
// once, so no key may be put twice. The counts are valid after an error too.
func Write(ctx context.Context, c *client.Client, p *Progress, produce func(ctx context.Context, put func(client.Op) error) error) (Counts, error) {
	w := &writer{client: c}
	batches := make(chan []client.Op)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(batches)
		b := batcher{out: batches}
		if err := produce(ctx, func(op client.Op) error { return b.add(ctx, op) }); err != nil {
			return err
		}
		return b.send(ctx)
	})
	for range writersMax {
		group.Go(func() error {
			for batch := range batches {
				if err := w.write(ctx, batch); err != nil {
					return err
				}
				p.Done.Add(int64(len(batch)))
			}
			return nil
		})
	}
	err := group.Wait()
	return Counts{Written: w.written.Load(), Kept: w.kept.Load(), Resent: w.resent.Load()}, err
}

// batcher cuts a stream of operations into batches.
type batcher struct {
	out   chan<- []client.Op
	batch []client.Op
	bytes int
}

func (b *batcher) add(ctx context.Context, op client.Op) error {
	size := len(op.Key) + len(op.Value)
	if len(b.batch) == kv.OpsMax || b.bytes+size > batchBytes {
		if err := b.send(ctx); err != nil {
			return err
		}
	}
	b.batch = append(b.batch, op)
	b.bytes += size
	return nil
}

func (b *batcher) send(ctx context.Context) error {
	if len(b.batch) == 0 {
		return nil
	}
	select {
	case b.out <- b.batch:
		b.batch, b.bytes = nil, 0
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// write applies a batch. Operations that failed for a reason that may pass are sent again: the
// same put may be applied twice.
func (w *writer) write(ctx context.Context, batch []client.Op) error {
	resent := false
	return Patiently(ctx, func() (err error) {
		defer func() { resent = resent || client.IsOutcomeUnknown(err) }()
		if op := batch[0]; len(batch) == 1 && len(op.Value) > batchBytes {
			return w.account(putLarge(ctx, w.client, op), resent)
		}
		results, err := w.client.Batch(ctx, batch)
		if err != nil {
			return err
		}
		var failed []client.Op
		for i := range results {
			if opErr := w.account(results[i].Err, resent); opErr != nil {
				if failed = append(failed, batch[i]); !client.IsOutcomeUnknown(err) {
					err = opErr
				}
			}
		}
		batch = failed
		return err
	})
}

// putLarge applies a put whose value might not fit into a request as a JSON string. A plain put would
// not do: a header cannot carry every content type that a key can have.
func putLarge(ctx context.Context, c *client.Client, op client.Op) error {
	put := map[string]any{"op": op.Kind, "key_b64": []byte(op.Key), "value_b64": op.Value}
	if op.ContentType != "" {
		put["content_type"] = op.ContentType
	}
	if op.TTL != 0 {
		put["ttl"] = op.TTL.String()
	}
	if op.IfAbsent {
		put["if_absent"] = true
	}
	body, err := json.Marshal(map[string]any{"then": []any{put}})
	if err == nil {
		_, _, err = c.TxnJSON(ctx, body, "")
	}
	return err
}

// account counts the result of one put. That a key exists is no error.
func (w *writer) account(err error, resent bool) error {
	switch {
	case err == nil:
		w.written.Add(1)
	case client.IsConditionFailed(err):
		if w.kept.Add(1); resent {
			w.resent.Add(1)
		}
	default:
		return err
	}
	return nil
}
