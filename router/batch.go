package router

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Batch applies independent transactions, each exactly once within the window of request ids,
// and returns their answers in the same order. It sends the transactions of one shard together,
// and asks the shards in parallel. A batch has at most kv.OpsMax transactions.
//
// All shards get the same id, and for each transaction its index in the batch. They remember
// it by both, so a batch that is sent again finds the transactions that were applied, even if
// shards have split or merged since (invariant 4).
func (r *Router) Batch(ctx context.Context, txns []*kvpb.Txn, id *kvpb.RequestID) []kv.BatchResult {
	out := make([]kv.BatchResult, len(txns))
	pending := r.checkBatch(txns, out)
	if len(pending) == 0 {
		return out
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	b := &batch{r: r, out: out}
	var own requestID // renewals need none: they may be repeated, and are too many to remember
	if id != nil || !only(kvpb.OpKind_OP_RENEW, txns) {
		own = r.identify(id, txns)
	}
	for _, i := range pending {
		b.todo = append(b.todo, operation{txn: txns[i], at: i, id: own})
	}
	for len(b.todo) > 0 {
		var groups [][]operation
		groups, b.todo = b.groups()
		r.parallel(len(groups), func(g int) { b.run(ctx, groups[g]) })
		// The operations of one shard keep their order.
		slices.SortFunc(b.todo, func(x, y operation) int { return cmp.Compare(x.at, y.at) })
	}
	return out
}

// operation is a transaction of a batch that has no answer yet.
type operation struct {
	txn *kvpb.Txn
	at  int // its index in the batch
	// The state after earlier attempts: the id that they carried, whether one may have been
	// applied, and the greatest generation of those.
	id       requestID
	doubt    bool
	doubtful uint64
}

// groups returns the pending operations by shard, and those that do not fit into a command with
// the earlier ones of their shard: they have to wait. A transaction whose keys lie in several
// shards forms a group of its own, and goes to the shard of its smallest key (invariant 5).
func (b *batch) groups() (groups [][]operation, rest []operation) {
	type command struct {
		group       int // its index
		parts, size int
		full        bool
	}
	commands := map[int]*command{} // by place
	p := places{r: b.r}
	for _, o := range b.todo {
		keys := extentOf(o.txn)
		n, d := p.of(keys.first)
		if d != nil && !keys.in(d) {
			groups = append(groups, []operation{o})
			continue
		}
		c := commands[n]
		if c == nil {
			c = &command{group: len(groups)}
			commands[n], groups = c, append(groups, nil)
		}
		ops := groups[c.group]
		parts, size := kv.SizeOf(o.txn)
		c.parts, c.size = c.parts+parts, c.size+size
		c.full = c.full || len(ops) > 0 && (c.parts > kv.OpsMax || c.size > kv.CommandBytesMax || o.id != ops[0].id)
		if c.full {
			rest = append(rest, o)
		} else {
			groups[c.group] = append(ops, o)
		}
	}
	return groups, rest
}

// checkBatch stores the errors of transactions that cannot be sent, and returns the indices of
// the others.
func (r *Router) checkBatch(txns []*kvpb.Txn, out []kv.BatchResult) []int {
	var pending []int
	for i, txn := range txns {
		out[i].Err = checkTxn(txn)
		switch {
		case len(txns) > kv.OpsMax:
			out[i].Err = kv.Errorf(kv.CodeTooLarge, kv.OutcomeNotApplied, "%d operations; the limit is %d", len(txns), kv.OpsMax)
		case out[i].Err == nil && kv.Level(formatOf(txn)) > r.level():
			out[i].Err = r.errLevel(formatOf(txn))
		case out[i].Err == nil:
			pending = append(pending, i)
		}
	}
	return pending
}

// batch is the state of one call of Batch.
type batch struct {
	r   *Router
	out []kv.BatchResult // each element is written by the one group that has its operation

	mu   sync.Mutex
	todo []operation // operations of groups that turned out to lie in several shards
}

// run applies the operations of one group, which have the same id.
func (b *batch) run(ctx context.Context, ops []operation) {
	txns, ordinals := make([]*kvpb.Txn, len(ops)), make([]uint32, len(ops))
	a := attempts{r: b.r, op: OpWrite}
	for i, o := range ops {
		txns[i], ordinals[i] = o.txn, uint32(o.at)
		a.doubt, a.doubtful = a.doubt || o.doubt, max(a.doubtful, o.doubtful)
	}
	if ops[0].id == (requestID{}) {
		ordinals = nil
	}
	c, err := newCommand(txns, ops[0].id, ordinals)
	var result *kvpb.Result
	var served kv.Served
	if err == nil {
		result, served, err = b.r.write(ctx, &a, c)
	}
	if err == error(errScattered) {
		for i := range ops {
			ops[i].id, ops[i].doubt, ops[i].doubtful = c.id, a.doubt, a.doubtful
		}
		b.mu.Lock()
		b.todo = append(b.todo, ops...)
		b.mu.Unlock()
		return
	}
	for i, o := range ops {
		if err != nil {
			b.out[o.at].Err = err
			continue
		}
		b.out[o.at].Written, b.out[o.at].Err = b.r.written(result, i, served)
	}
}
