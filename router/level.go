package router

import (
	"context"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// formatOf returns the oldest entry format that can hold the transactions. The cluster needs the
// level of the same number.
func formatOf(txns ...*kvpb.Txn) uint32 {
	format := uint32(kv.EntryFormatPlain)
	for _, txn := range txns {
		if kv.NeedsKeyspace(txn) {
			format = max(format, keyspaceFormat(txn, 0))
			continue
		}
		for g := range kv.GuardsOf(txn) {
			format = max(format, guardFormat(g))
		}
		for op := range kv.OpsOf(txn) {
			format = max(format, opFormat(op))
		}
	}
	return format
}

func guardFormat(g *kvpb.Guard) uint32 {
	if g.Kind >= kvpb.GuardKind_GUARD_AT_LEAST || g.Fence {
		return kv.EntryFormatTransactions
	}
	return kv.EntryFormatPlain
}

func opFormat(op *kvpb.Op) uint32 {
	if op.KeepExpiry {
		return kv.EntryFormat3
	}
	if op.Kind == kvpb.OpKind_OP_TOUCH || op.Kind == kvpb.OpKind_OP_DELETE_RANGE && op.Limit == 0 {
		return kv.EntryFormatTransactions
	}
	return kv.EntryFormatPlain
}

// countLive keeps deleted keys from counting towards the limit of a condition on a range, if the command
// has one. The cluster needs level 3. Before, the command is applied as older releases apply it.
func (c *command) countLive() {
	ranged := c.locksRange
	for _, txn := range c.txns {
		for g := range kv.GuardsOf(txn) {
			ranged = ranged || g.Kind == kvpb.GuardKind_GUARD_UNCHANGED
		}
	}
	if !ranged || c.countsLive {
		return
	}
	body := append(make([]byte, 0, len(c.body)+2+suffixBytesMax), c.body...)
	c.body = protowire.AppendVarint(protowire.AppendTag(body, fieldCommandCountLive, protowire.VarintType), 1)
	c.data, c.countsLive, c.format = nil, true, max(c.format, kv.EntryFormat3)
}

// level returns the function that reports the cluster's level.
func (o *Options) level() func() kv.Level {
	if o.Level != nil {
		return o.Level
	}
	transactions := o.Transactions
	return func() kv.Level {
		if transactions != nil && transactions() {
			return kv.Level2
		}
		return kv.Level1
	}
}

// transactions reports whether the cluster has transactions over several shards.
func (r *Router) transactions() bool { return r.level() >= kv.Level2 }

// transactionsSoon is transactions, but waits as awaitFormat does.
func (r *Router) transactionsSoon(ctx context.Context) bool {
	return r.awaitFormat(ctx, kv.EntryFormatTransactions) == nil
}

// awaitFormat returns an error unless the cluster's level allows log entries of a format. The
// level may have risen a moment ago, so it waits briefly.
func (r *Router) awaitFormat(ctx context.Context, format uint32) error {
	if r.level() >= kv.Level(format) {
		return nil
	}
	for until := time.Now().Add(r.timing.Patience / 5); r.level() < kv.Level(format); {
		if time.Now().After(until) || r.sleep(ctx, r.timing.BackoffMax) != nil {
			return r.errLevel(format)
		}
	}
	return nil
}

// errLevel refuses a write that the cluster's level does not allow yet. The same write succeeds
// later, so it is not invalid.
func (r *Router) errLevel(format uint32) error {
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
		"the request needs level %d, and the cluster has level %d: upgrade all nodes, then run quorate upgrade finalize", format, r.level())
}
