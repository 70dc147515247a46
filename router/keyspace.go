package router

import (
	"context"
	"slices"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// ReadKeyspace has the shard of the keyspace with a prefix answer a read, which may also count keys or ask
// for leases. A keyspace is one shard, so the answer is one state. It ignores the views and MinVersion of
// opts. Served.Node is the shard's leader as far as this node knows it; after a stale read, that may be a guess.
func (r *Router) ReadKeyspace(ctx context.Context, prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	req.Keyspace, req.AtRevision = opts.Keyspace, opts.AtRevision
	a := attempts{r: r, op: OpRead}
	for {
		d, err := r.locate(prefix, kv.OutcomeNone)
		if err == nil {
			var resp *kvpb.ReadResponse
			if resp, err = r.readKeyspaceOnce(ctx, &a, d, req, opts); err == nil {
				s := served(kv.ShardID(d.Shard), a.target(d), opts.Consistency, resp)
				t := timing.From(ctx)
				t.Served(s.Shard, s.Node)
				a.bookAnswer(t, s.Node)
				s.Keyspace, s.At = resp.Keyspace, kv.Version(resp.At)
				return resp, s, nil
			} else if kv.ReasonOf(err) != 0 {
				return nil, kv.Served{}, err
			}
		}
		if err := a.again(ctx, err); err != nil {
			return nil, kv.Served{}, err
		}
	}
}

func (r *Router) readKeyspaceOnce(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, error) {
	if opts.Consistency == kv.Stale {
		// What is compacted at one replica will be at all, so that refusal needs no leader.
		req.At, req.MinVersion = uint64(opts.At), uint64(opts.At)
		switch resp, err := r.readReplica(ctx, kv.ShardID(d.Shard), req); {
		case err != nil:
		case resp.Status == kvpb.Status_STATUS_OK:
			return resp, nil
		case resp.Reason == kvpb.Reason_REASON_COMPACTED:
			return nil, kv.Refused(resp.Reason, kv.OutcomeNone, resp.Detail)
		}
		if resp, _, err := r.readStale(ctx, a, d, req, kv.ReadOptions{At: opts.At}); err == nil {
			return resp, nil
		}
	}
	req.At, req.MinVersion, req.ThroughLocks = uint64(opts.At), uint64(opts.At), false
	resp, node, err := r.readLatest(ctx, a, d, req)
	switch {
	case err != nil:
		return nil, err
	case resp.Reason != 0:
		return nil, kv.Refused(resp.Reason, kv.OutcomeNone, resp.Detail)
	}
	return resp, r.readRefusal(kv.ShardID(d.Shard), node, resp)
}

// nestingLevel3 is how deep transactions may be nested at kv.Level3.
const nestingLevel3 = 8

// keyspaceFormat is formatOf for a transaction that needs a keyspace, and is nested at a depth.
func keyspaceFormat(txn *kvpb.Txn, depth int) uint32 {
	needs4 := func(op *kvpb.Op) bool {
		return op.GetRead() || op.GetTxn() != nil && keyspaceFormat(op.Txn, depth+1) == kv.EntryFormat4
	}
	if depth > nestingLevel3 || len(txn.Writable) > 0 || slices.ContainsFunc(txn.Then, needs4) || slices.ContainsFunc(txn.Otherwise, needs4) {
		return kv.EntryFormat4
	}
	return kv.EntryFormat3
}

// only reports whether there are transactions, and each is one operation of a kind.
func only(kind kvpb.OpKind, txns []*kvpb.Txn) bool {
	return len(txns) > 0 && !slices.ContainsFunc(txns, func(txn *kvpb.Txn) bool {
		return len(txn.GetThen()) != 1 || len(txn.Otherwise) > 0 || txn.Then[0].GetKind() != kind
	})
}
