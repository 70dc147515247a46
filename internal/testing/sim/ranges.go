package sim

import (
	"context"
	"fmt"

	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// claim is a key that exists only while a range is empty. The range lies on both sides of a border
// between two of the initial shards. Clients write pairs of keys into it, one on each side, and delete
// it as a whole.
type claim struct {
	key   string
	span  kv.Span
	pairs [2][]*kvpb.Op
}

func claimOf(shard int) claim {
	c := claim{key: fmt.Sprintf("s00/claim%02d", shard)}
	c.span = kv.Span{Start: fmt.Appendf(nil, "s%02d/zz", shard), End: fmt.Appendf(nil, "s%02d/a2", shard+1)}
	for i := range c.pairs {
		for _, key := range []string{fmt.Sprintf("s%02d/zz%d", shard, i), fmt.Sprintf("s%02d/a%d", shard+1, i)} {
			c.pairs[i] = append(c.pairs[i], &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key)})
		}
	}
	return c
}

// contend claims a range that it has found empty, writes into one that is not claimed, or gives up a
// claim or what is in the range (C11).
func (cl *client) contend() {
	c := claimOf(cl.rng.IntN(cl.c.config.Shards))
	cl.h.count(func(o *OpCounts) { o.Crossing++ })
	if cl.rng.IntN(2) == 0 {
		absent := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_ABSENT, Key: []byte(c.key)}
		_, _ = cl.ask(&kvpb.Txn{Guards: []*kvpb.Guard{absent}, Then: c.pairs[cl.rng.IntN(2)]})
		return
	}
	n, running, epoch := cl.target()
	if n == nil {
		return
	}
	ctx, cancel := cl.deadline()
	defer cancel()
	claimed, items, at, err := c.read(ctx, running)
	if err != nil || n.crashedSince(epoch) {
		return
	}
	txn := &kvpb.Txn{}
	switch {
	case claimed && len(items) > 0 || len(items)%2 != 0:
		cl.c.watch.violation("C11: at %s, client %d found the claim %s (%v) and in its range %v", at, cl.id, c.key, claimed, items)
	case claimed:
		txn.Then = []*kvpb.Op{{Kind: kvpb.OpKind_OP_DELETE, Key: []byte(c.key)}}
	case len(items) > 0:
		txn.Then = []*kvpb.Op{{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: c.span.Start, EndKey: c.span.End}}
	default:
		txn.Guards = []*kvpb.Guard{{Kind: kvpb.GuardKind_GUARD_UNCHANGED, Key: c.span.Start, EndKey: c.span.End, Versions: []uint64{uint64(at)}}}
		txn.Then = []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte(c.key)}}
	}
	_, _ = cl.ask(txn) // whatever becomes of it, claim and range exclude each other
}

// read reads the claim and its range at one version.
func (c claim) read(ctx context.Context, running *server.Node) (claimed bool, items []*kvpb.Item, at kv.Version, err error) {
	key := []byte(c.key)
	at, err = running.Router().Cut(ctx, kv.KeySpan(key), c.span)
	if err != nil {
		return false, nil, 0, err
	}
	got, err := running.Router().Get(ctx, key, kv.ReadOptions{At: at})
	if err != nil {
		return false, nil, 0, err
	}
	page, err := running.Router().Scan(ctx, kv.ScanRequest{Start: c.span.Start, End: c.span.End, Read: kv.ReadOptions{At: at}})
	return got.Item != nil, page.Items, at, err
}
