package router

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// errAnew reports that an attempt at a transaction over several shards has ended, and that
// another one may succeed.
var errAnew = errors.New("the attempt was given up")

// crossTxn is a transaction whose keys lie in several shards (docs/internals/transactions.md).
// It takes one or more attempts, which carry the same request id: the shard that decides
// remembers the answer under that id.
type crossTxn struct {
	r      *Router
	txn    *kvpb.Txn
	id     requestID
	anchor []byte // the least key that it names
	// doubt means that an attempt may have committed.
	doubt  bool
	shards int // of the latest attempt
}

// crosses reports whether the keys of a transaction lie in several shards, as far as the map
// shows. A transaction that turns out to lie in one shard is sent there.
func (r *Router) crosses(c *command) bool {
	if !c.decidedByShard() || !r.transactions() {
		return false
	}
	d, ok := r.shards.Lookup(c.keys.first)
	return ok && !c.keys.in(d)
}

// cross applies a transaction whose keys lie in several shards. It returns errOneShard if they do
// not any more.
func (r *Router) cross(ctx context.Context, c *command) (kv.Written, error) {
	x := &crossTxn{r: r, txn: c.txns[0], id: c.id, anchor: c.keys.first}
	began := time.Now()
	w, err := x.run(ctx)
	if c.id != x.id { // it has another date
		c.setID(x.id)
	}
	if h := r.hooks.Transaction; h != nil && err != error(errOneShard) {
		h(outcomeOf(w, err), x.shards, time.Since(began))
	}
	return w, err
}

// run makes attempts until one is decided or ctx ends.
func (x *crossTxn) run(ctx context.Context) (kv.Written, error) {
	t := timing.From(ctx)
	for tries := 0; ; tries++ {
		before := t.Phases()
		w, err := x.attempt(ctx, tries > 0)
		if err != errAnew {
			return w, err
		}
		if h := x.r.hooks.Conflict; h != nil {
			h()
		}
		err = x.r.sleep(ctx, x.r.timing.BackoffMin)
		if t.Rebook(&before, timing.Lock); err != nil {
			return kv.Written{}, x.unapplied(err)
		}
	}
}

func outcomeOf(w kv.Written, err error) string {
	switch {
	case err == nil && w.Result.Status == kvpb.Status_STATUS_OK:
		return TxnCommitted
	case err == nil, kv.CodeOf(err) == kv.CodeConflict:
		return TxnRefused
	case kv.OutcomeOf(err) == kv.OutcomeNotApplied:
		return TxnNotApplied
	}
	return TxnUnknown
}

// errOneShard reports that one shard owns all keys of a transaction. It stays inside the package.
var errOneShard = &kv.Error{Code: kv.CodeUnavailable, Outcome: kv.OutcomeNotApplied, Detail: "the keys lie in one shard"}

// keysToLock returns the keys that a transaction names, ascending, and how it uses them. parts cuts
// a range at the borders of shards.
func keysToLock(txn *kvpb.Txn, parts func(kv.Span) []kv.Span) []*kvpb.LockedKey {
	byKey := map[string]*kvpb.LockedKey{}
	use := func(key []byte) *kvpb.LockedKey {
		k := byKey[string(key)]
		if k == nil {
			k = &kvpb.LockedKey{Key: key}
			byKey[string(key)] = k
		}
		return k
	}
	for g := range kv.GuardsOf(txn) {
		if g.Kind == kvpb.GuardKind_GUARD_UNCHANGED {
			for _, part := range parts(kv.Span{Start: g.Key, End: g.EndKey}) {
				use(part.Start).EndKey = part.End
			}
			continue
		}
		k := use(g.Key)
		k.Read = k.Read || g.Kind >= kvpb.GuardKind_GUARD_VALUE_EQ
	}
	for op := range kv.OpsOf(txn) {
		if op.Kind == kvpb.OpKind_OP_DELETE_RANGE {
			for _, part := range parts(kv.Span{Start: op.Key, End: op.EndKey}) {
				k := use(part.Start)
				k.EndKey, k.All = part.End, true
			}
			continue
		}
		k := use(op.Key)
		k.Read = k.Read || kv.ReadsValue(op.Kind)
		k.Write = k.Write || op.Kind != kvpb.OpKind_OP_GET
	}
	return slices.SortedFunc(maps.Values(byKey), byKeyOrder)
}

func byKeyOrder(a, b *kvpb.LockedKey) int { return bytes.Compare(a.Key, b.Key) }

// attempt makes one attempt. It returns errAnew if another one may follow. The first attempt
// locks all keys at once and gives up at a lock in its way. Later ones wait, and lock the keys of
// one shard after another from the greatest down. The shard of the least key comes last, so no
// cycle of waiting attempts can form.
func (x *crossTxn) attempt(ctx context.Context, wait bool) (kv.Written, error) {
	id := x.r.mint()
	a := &crossAttempt{crossTxn: x, attempt: &kvpb.Attempt{
		Id:     &kvpb.RequestID{Hi: id.hi, Lo: id.lo, IssuedMs: id.issuedMs},
		Anchor: x.anchor, Coordinator: uint64(x.r.self),
	}}
	x.shards = 1
	x.r.running.add(attemptOf(a.attempt.Id))
	defer x.r.running.remove(attemptOf(a.attempt.Id))
	if err := a.lock(ctx, wait); err != nil {
		again := lockIn(err) != nil && !wait || err == errAnew
		a.release(ctx, again)
		if again {
			return kv.Written{}, errAnew
		}
		if err == error(errOneShard) {
			return kv.Written{}, err
		}
		return kv.Written{}, x.unapplied(err)
	}
	return a.decide(ctx)
}

// unapplied returns the request's error after attempts none of which is known to have committed.
// Under a caller's id, another node may be running an attempt of the same request, which has
// perhaps made the lock that this one met. So the outcome is unknown.
func (x *crossTxn) unapplied(err error) error {
	e := *asError(err)
	if e.Code == kv.CodeOutcomeUnknown {
		e.Code = kv.CodeTimeout // a lock that may stand is no effect
	}
	e.Outcome = kv.OutcomeNotApplied
	if x.doubt || !x.id.minted {
		e.Outcome = kv.OutcomeUnknown
		switch e.Code {
		case kv.CodeInvalid, kv.CodeTooLarge, kv.CodeCrossShardTxn, kv.CodeCorrupt, kv.CodeInternal:
		default:
			e.Detail = "the transaction was not decided in time: " + e.Error()
			e.Code = kv.CodeOutcomeUnknown
		}
	}
	return &e
}

// crossAttempt is one attempt at a crossTxn.
type crossAttempt struct {
	*crossTxn
	attempt *kvpb.Attempt // id, anchor, coordinator

	needs []*kvpb.LockedKey // all keys of the transaction, ascending

	mu     sync.Mutex
	locked []*kvpb.LockedKey // as their shards answered
}

// lock locks all keys that do not lie in the anchor's shard. It returns errOneShard if there are
// none.
func (a *crossAttempt) lock(ctx context.Context, wait bool) error {
	where := attempts{r: a.r, op: OpWrite}
	for {
		home, err := a.r.locate(a.attempt.Anchor, kv.OutcomeNotApplied)
		if err != nil {
			if err := where.again(ctx, err); err != nil {
				return err
			}
			continue
		}
		a.needs = keysToLock(a.txn, a.r.parts)
		missing := slices.DeleteFunc(slices.Clone(a.needs), func(k *kvpb.LockedKey) bool { return owns(home, k.Key) || a.holds(k) })
		if len(missing) == 0 {
			if len(a.locked) == 0 {
				return errOneShard
			}
			return nil
		}
		if len(a.locked) > 0 && slices.ContainsFunc(missing, func(k *kvpb.LockedKey) bool { return len(k.EndKey) > 0 }) {
			return errAnew // the shards of a range have changed
		}
		_, err = a.r.perShard(missing, wait, func(keys []*kvpb.LockedKey) error { return a.lockShard(ctx, keys, wait) })
		slices.SortFunc(a.locked, byKeyOrder)
		if err != nil {
			return err
		}
	}
}

// holds reports whether the attempt has locked a key, with the whole range that begins there.
func (a *crossAttempt) holds(k *kvpb.LockedKey) bool {
	i, locked := slices.BinarySearchFunc(a.locked, k, byKeyOrder)
	return locked && bytes.Compare(a.locked[i].EndKey, k.EndKey) >= 0
}

// lockShard locks keys that lie in one shard.
func (a *crossAttempt) lockShard(ctx context.Context, keys []*kvpb.LockedKey, wait bool) error {
	c, err := newStep(kvpb.CommandKind_COMMAND_LOCK, &kvpb.Attempt{
		Id: a.attempt.Id, Anchor: a.attempt.Anchor, Coordinator: a.attempt.Coordinator, Keys: keys,
	}, 0)
	if err != nil {
		return err
	}
	c.impatient, c.addsNoData = !wait, !kv.AddsData(a.txn)
	c.locksRange = slices.ContainsFunc(keys, func(k *kvpb.LockedKey) bool { return len(k.EndKey) > 0 && !k.All })
	at := attempts{r: a.r, op: OpWrite}
	result, served, err := a.r.write(ctx, &at, c)
	if err != nil {
		return err
	}
	if len(result.Attempt.GetKeys()) < len(keys) { // more: what it has found in ranges
		return kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "shard %s answered a request for %d locks with %d", served.Shard, len(keys), len(result.Attempt.GetKeys()))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.locked = append(a.locked, result.Attempt.Keys...)
	a.shards++
	return nil
}

// release removes the locks of an attempt that has not been decided and never will be. It waits
// for that only if another attempt follows, which would meet them.
func (a *crossAttempt) release(ctx context.Context, wait bool) {
	if wait {
		_ = a.r.unlock(ctx, a.attempt, nil, a.locked) // a lock that is left is resolved by the next request
		return
	}
	a.unlockLater(func(ctx context.Context) error { return a.r.unlock(ctx, a.attempt, nil, a.locked) })
}

// unlockLater removes the attempt's locks in the background. If there is no room or fn fails, the
// leaders of their shards do it later.
func (a *crossAttempt) unlockLater(fn func(context.Context) error) {
	a.r.background.start(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
		defer cancel()
		if err := fn(ctx); err != nil {
			a.r.log.Debug("locks of a transaction are left", "err", err)
		}
	})
}

// decide has the anchor's shard decide, over its own keys and those that are locked.
func (a *crossAttempt) decide(ctx context.Context) (kv.Written, error) {
	own := slices.DeleteFunc(slices.Clone(a.needs), a.holds)
	c, err := newDecision(a.txn, own, a.id, &kvpb.Attempt{Id: a.attempt.Id, Anchor: a.attempt.Anchor, Keys: a.toDecide()}, newestLock(a.locked))
	if err != nil {
		a.release(ctx, false)
		return kv.Written{}, a.unapplied(err)
	}
	at := attempts{r: a.r, op: OpWrite}
	result, served, err := a.r.write(ctx, &at, c)
	a.id = c.id
	if err == nil {
		a.unlockLater(func(ctx context.Context) error { return a.r.unlock(ctx, a.attempt, result.Attempt, a.locked) })
		return a.r.written(result, 0, served)
	}
	return kv.Written{}, a.undecided(ctx, &at, err)
}

// toDecide returns what the anchor's shard has to know. With more than kv.OpsMax keys in a range that
// is deleted, it refuses the transaction, however many they are.
func (a *crossAttempt) toDecide() []*kvpb.LockedKey {
	found := 0
	return slices.DeleteFunc(slices.Clone(a.locked), func(k *kvpb.LockedKey) bool {
		if _, named := slices.BinarySearchFunc(a.needs, k, byKeyOrder); named {
			return false
		}
		found++
		return found > kv.OpsMax+1
	})
}

// undecided ends an attempt whose DECIDE was not answered with a decision.
func (a *crossAttempt) undecided(ctx context.Context, at *attempts, err error) error {
	e := asError(err)
	anew := err == error(errScattered) || e.Cause == errEnded
	switch {
	case e.Cause == errEnded || !at.doubt: // it never commits
		a.release(ctx, anew)
	case anew:
		// The shards have changed, and an earlier DECIDE may have been applied. If so, the next
		// attempt is answered from memory.
		a.doubt = true
		if err := a.r.endAttempt(ctx, a.attempt, a.locked); err != nil {
			return a.unapplied(err)
		}
	default:
		a.doubt = true
		a.unlockLater(func(ctx context.Context) error { return a.r.endAttempt(ctx, a.attempt, a.locked) })
		return err
	}
	switch {
	case anew:
		return errAnew
	case e.Code == kv.CodeIdempotencyMismatch:
		return err
	}
	return a.unapplied(err)
}
