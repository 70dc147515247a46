package gateway

import (
	"context"
	"encoding/binary"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// countedWatch is a watch whose large changes count among the responses in memory.
type countedWatch struct {
	*Request
	req kv.WatchRequest // Since is the version through which it has yielded everything
}

// follow yields changes and advances the watch. If there is no room for the next ones, it returns their size.
func (w *countedWatch) follow(ctx context.Context, yield func(kv.Changes, error) bool) (lacks int64) {
	defer w.dropChanges()
	for got, err := range w.watch(ctx, w.req) {
		if lacks = w.shareChanges(&got); lacks > 0 {
			return lacks
		}
		if len(got.Changes) > 0 || got.Waiting != "" {
			w.DropAnswer()
		}
		if !yield(got, err) {
			break
		}
		w.dropChanges()
		w.req.Since = max(w.req.Since, got.Through)
	}
	return 0
}

// shareChanges counts large changes among the responses in memory, until dropChanges. Watches that write
// the same changes get one copy, which counts once. If there is no room, it returns their size.
func (w *countedWatch) shareChanges(got *kv.Changes) (lacks int64) {
	size := int64(0)
	for _, c := range got.Changes {
		size += int64(len(c.Item.Key) + len(c.Item.Value))
	}
	if size <= answerBytesSmall {
		return 0
	}
	key := []byte{'c'}
	for _, c := range got.Changes {
		key = binary.AppendUvarint(binary.AppendUvarint(key, c.Item.Version), uint64(len(c.Item.Value)))
		key = append(binary.AppendUvarint(key, uint64(len(c.Item.Key))), c.Item.Key...)
	}
	if w.changes = w.g.outboxes.find(string(key)); w.changes == nil {
		if size = min(size, w.g.opts.Limits.AnswerBytesPerClient); !w.resize(size) {
			return size
		}
		w.changes = w.g.outboxes.share(&Hold{Value: got.Changes, key: string(key), room: w.room, bytes: size})
		w.answers = 0 // the Hold releases them
	}
	got.Changes = w.changes.Value.([]*kvpb.Change)
	return 0
}

func (w *countedWatch) dropChanges() {
	if w.changes != nil {
		w.g.outboxes.unref(w.changes)
		w.changes, w.outbox.holds = nil, nil
	}
}
