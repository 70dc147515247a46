package store

import (
	"bytes"
	"errors"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// This file applies the commands of transactions over several shards:
// docs/internals/transactions.md explains them. They are refused like writes if the shard is frozen
// or does not own the keys.

func isAttempt(k kvpb.CommandKind) bool {
	return k >= kvpb.CommandKind_COMMAND_LOCK && k <= kvpb.CommandKind_COMMAND_UNLOCK
}

// attemptApplier applies the steps of transactions over several shards: lock, decide and unlock.
type attemptApplier struct {
	*applyBatch
	records  *recordApplier
	requests *requestApplier
	locks    *lockApplier
	txns     *txnApplier
}

// attempt applies COMMAND_LOCK, COMMAND_DECIDE and COMMAND_UNLOCK.
func (a *attemptApplier) attempt(c *kvpb.Command, v kv.Version) ([]byte, error) {
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_LOCK:
		res, err := a.lock(c.Attempt, v)
		return encodeOr(res, err)
	case kvpb.CommandKind_COMMAND_UNLOCK:
		res, err := a.unlock(c.Attempt, v)
		return encodeOr(res, err)
	default: // COMMAND_DECIDE; checkCommand refuses all others
		return a.decide(c, v)
	}
}

// namedRanges visits the keys that a transaction names, each as a range [key, end). An empty end has no
// bound.
func namedRanges(t *kvpb.Txn) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, end []byte) bool) {
		for g := range kv.GuardsOf(t) {
			end := g.EndKey
			if g.Kind != kvpb.GuardKind_GUARD_UNCHANGED && (g.Kind != kvpb.GuardKind_GUARD_COMPARE || len(end) == 0) {
				end = keyAfter(g.Key)
			}
			if !yield(g.Key, end) {
				return
			}
		}
		for op := range kv.OpsOf(t) {
			if !yield(op.Key, spanOf(op).End) {
				return
			}
		}
	}
}

// keyAfter returns the least key above a key.
func keyAfter(key []byte) []byte { return append(key[:len(key):len(key)], 0) }

// lockedResult answers a command that meets a lock.
func lockedResult(lock *kvpb.Attempt) *kvpb.Result {
	return &kvpb.Result{Status: kvpb.Status_STATUS_LOCKED, Detail: lockedDetail, Attempt: lock}
}

const lockedDetail = "a transaction over several shards has locked a key"

// lock applies COMMAND_LOCK: all keys or none. Keys that the attempt has locked already keep their
// lock, so a repeated command is answered as before.
func (a *attemptApplier) lock(at *kvpb.Attempt, v kv.Version) (*kvpb.Result, error) {
	defer a.txn.reset()
	for _, k := range at.Keys {
		if !a.st.owns(k.Key) || !a.st.ownsEnd(k.EndKey) {
			return a.wrongShard(), nil
		}
		if no := errSeveralShards; a.st.isKeyspace() && (k.Write || k.All) {
			return &kvpb.Result{Status: no.status, Reason: no.reason, Detail: no.detail}, nil
		}
		if lock, err := a.locks.lockIn(k.Key, endOf(k), at.Id); lock != nil || err != nil {
			return lockedResult(lock), err
		}
	}
	keys, err := a.keysToLock(at.Keys)
	left := kv.CommandBytesMax
	for i := 0; i < len(keys) && err == nil; i++ {
		err = a.describeLocked(keys[i], &left)
	}
	var no *refusal
	if errors.As(err, &no) {
		return &kvpb.Result{Status: no.status, Detail: no.detail}, nil
	}
	if err == nil {
		err = a.locks.indexLocks()
	}
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		held, err := a.locks.lockAt(k.Key)
		if err != nil {
			return nil, err
		}
		if k.Lock = uint64(v); held != nil {
			k.Lock = held.Keys[0].Lock
			a.locks.index.remove(held)
		} else {
			a.st.openTxns = a.st.openTxns.union(openTxns{locked: v, locks: 1})
		}
		row := &kvpb.Attempt{Id: at.Id, Anchor: at.Anchor, Coordinator: at.Coordinator}
		row.Keys = []*kvpb.LockedKey{{Key: k.Key, Lock: k.Lock, Write: k.Write, EndKey: k.EndKey}}
		if err := a.setAttempt(lockKey(nil, a.st.spaceOf(k.Key), k.Key), row); err != nil {
			return nil, err
		}
		a.locks.index.add(row)
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Attempt: &kvpb.Attempt{Id: at.Id, Keys: keys}}, nil
}

// endOf returns the end of what is locked.
func endOf(k *kvpb.LockedKey) []byte {
	if len(k.EndKey) > 0 {
		return k.EndKey
	}
	return keyAfter(k.Key)
}

// keysToLock returns copies of the keys that an attempt names, and the keys that exist in its ranges
// if it asks for them.
func (a *attemptApplier) keysToLock(asked []*kvpb.LockedKey) ([]*kvpb.LockedKey, error) {
	keys := make([]*kvpb.LockedKey, len(asked))
	for i, k := range asked {
		keys[i] = &kvpb.LockedKey{Key: k.Key, Write: k.Write, Read: k.Read, EndKey: k.EndKey, All: k.All}
	}
	for _, r := range asked {
		if !r.All {
			continue
		}
		found, err := a.records.liveKeys(r.Key, r.EndKey, kv.OpsMax+1)
		if err != nil {
			return nil, err
		}
		for _, key := range found {
			i, named := slices.BinarySearchFunc(keys, key, func(k *kvpb.LockedKey, key []byte) int { return bytes.Compare(k.Key, key) })
			if !named {
				keys = slices.Insert(keys, i, &kvpb.LockedKey{Key: key})
			}
			keys[i].Write = true
		}
	}
	return keys, nil
}

// describeLocked adds what a locked key holds, if it exists, and when its range has changed.
func (a *attemptApplier) describeLocked(k *kvpb.LockedKey, left *int) error {
	if len(k.EndKey) > 0 && !k.All {
		changed, err := a.records.newestIn(k.Key, k.EndKey)
		if err != nil {
			return err
		}
		k.Changed, k.Horizon = uint64(changed), uint64(a.st.floors.horizon)
	}
	t, err := a.records.touch(k.Key)
	if err != nil || !t.now.exists() {
		return err
	}
	if !k.Read {
		k.Item = &kvpb.Item{Version: uint64(t.now.version), ExpiresMs: t.now.expiresMs}
		return nil
	}
	if *left -= t.now.valueLen; *left < 0 {
		return errResponseTooLarge
	}
	if k.Item, err = a.records.item(t); err == nil {
		k.Item.Key = nil
	}
	return err
}

func (a *attemptApplier) setAttempt(key []byte, row *kvpb.Attempt) error {
	value, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(make([]byte, checksumBytes), row)
	if err == nil {
		a.setSealed(key, value)
	}
	return err
}

// decide applies COMMAND_DECIDE (protocols.md rule 17: an attempt is decided once). The answer is
// followed by the decision, as long as the shard keeps it.
func (a *attemptApplier) decide(c *kvpb.Command, v kv.Version) ([]byte, error) {
	at := c.Attempt
	// Request ids are inherited by both halves of a split, decisions only by the owner.
	if !a.st.owns(at.Anchor) {
		return encodeResult(a.wrongShard())
	}
	key := decisionKey(nil, a.st.spaceOf(at.Anchor), at)
	kept, err := a.decision(key)
	if err != nil {
		return nil, err
	}
	encoded, err := a.decideOnce(c, v, kept != nil)
	if err != nil {
		return nil, err
	}
	if kept, err = a.decision(key); kept == nil || err != nil {
		return encoded, err
	}
	decision, err := encodeResult(&kvpb.Result{Attempt: kept})
	return append(encoded[:len(encoded):len(encoded)], decision...), err
}

func (a *applyBatch) decision(key []byte) (*kvpb.Attempt, error) {
	if a.st.decisions == 0 {
		return nil, nil
	}
	return readAttempt(a.newest(), key)
}

// decideOnce returns what was answered before, or decides now.
func (a *attemptApplier) decideOnce(c *kvpb.Command, v kv.Version, kept bool) ([]byte, error) {
	id := c.Attempt.Id
	result, found, _, err := a.requests.lookUpRequest(id)
	// The request comes first: another attempt may have committed it.
	if c.Request != nil {
		if encoded, done, err := a.requests.remembered(c.Request); done || err != nil {
			return encoded, err
		}
	}
	ask, old := len(c.Txns) == 0, id.IssuedMs < a.st.floors.requestFloor
	switch {
	case err != nil:
		return nil, err
	case ask && (found || old || kept):
		return encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_OK})
	case found:
		return append(result[:len(result):len(result)], replayedField...), nil
	case kept: // it has committed, and the answer is forgotten
		return encodeResult(requestTooOld(a.st.applied.NowMs))
	}
	ended, err := encodeResult(&kvpb.Result{
		Status: kvpb.Status_STATUS_ATTEMPT_ENDED, NowMs: a.st.applied.NowMs,
		Detail: "the attempt to commit the transaction has ended",
	})
	if err != nil || old {
		return ended, err
	}
	if ask {
		a.requests.remember(id, ended)
		return encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_OK})
	}
	return a.commitAttempt(c, v)
}

// commitAttempt evaluates the transaction of an attempt as if the shard owned all keys. It writes
// its own keys, and keeps the decision about the others.
func (a *attemptApplier) commitAttempt(c *kvpb.Command, v kv.Version) ([]byte, error) {
	at, txn := c.Attempt, c.Txns[0]
	if no, err := a.mayCommit(txn, at, v); no != nil || err != nil {
		return encodeOr(no, err)
	}
	defer a.txn.reset()
	decision := &kvpb.Attempt{Id: at.Id, Anchor: at.Anchor, Version: uint64(v), Keys: make([]*kvpb.LockedKey, len(at.Keys))}
	for i, k := range at.Keys {
		decision.Keys[i] = &kvpb.LockedKey{Key: k.Key, Lock: k.Lock}
		a.txn.add(a.foreignKey(k, decision.Keys[i]))
		if len(k.EndKey) > 0 {
			a.txn.ranges = append(a.txn.ranges, k)
		}
	}
	budget := newBudget()
	res, err := a.txns.evaluate(txn, v, &budget)
	if err != nil {
		return nil, err
	}
	encoded, err := encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: []*kvpb.TxnResult{res}})
	if err != nil {
		return nil, err
	}
	a.requests.remember(at.Id, encoded)
	a.requests.rememberResult(c.Request, res, encoded)
	if res.Version != 0 && len(at.Keys) > 0 {
		a.st.decisions++
		err = a.setAttempt(decisionKey(nil, a.st.spaceOf(at.Anchor), at), decision)
	}
	return encoded, err
}

// mayCommit returns why an attempt cannot be decided now, nil if it can.
func (a *attemptApplier) mayCommit(txn *kvpb.Txn, at *kvpb.Attempt, v kv.Version) (*kvpb.Result, error) {
	elsewhere := make(map[string]bool, len(at.Keys))
	for _, k := range at.Keys {
		elsewhere[string(k.Key)] = true
		if k.Lock >= uint64(v) {
			return &kvpb.Result{Status: kvpb.Status_STATUS_REJECTED, Detail: "the version is not above that of a lock"}, nil
		}
	}
	for key, end := range namedRanges(txn) {
		one := bytes.Equal(end, keyAfter(key))
		if one && elsewhere[string(key)] {
			continue
		}
		if one && !a.st.owns(key) || !a.covers(at, key, end) {
			return a.wrongShard(), nil
		}
		lock, err := a.locks.lockIn(key, end, at.Id)
		if err != nil {
			return nil, err
		}
		if lock != nil {
			return lockedResult(lock), nil
		}
	}
	return nil, nil
}

// covers reports whether each part of [start, end) is the shard's, or in a range that the attempt has
// locked in another shard.
func (a *attemptApplier) covers(at *kvpb.Attempt, start, end []byte) bool {
	for bytes.Compare(start, end) < 0 {
		if a.st.owns(start) {
			if a.st.ownsEnd(end) {
				return true
			}
			start = a.st.desc.End
			continue
		}
		i := slices.IndexFunc(at.Keys, func(k *kvpb.LockedKey) bool {
			return bytes.Compare(k.Key, start) <= 0 && bytes.Compare(start, k.EndKey) < 0
		})
		if i < 0 {
			return false
		}
		start = at.Keys[i].EndKey
	}
	return true
}

// foreignKey returns a key of another shard as the transaction finds it.
func (a *attemptApplier) foreignKey(k, decided *kvpb.LockedKey) *touched {
	t := &touched{key: k.Key, elsewhere: decided}
	if item := k.Item; item != nil {
		a.records.put(t, kv.Version(item.Version), item.ExpiresMs, item.ContentType, item.Value)
		t.dirty = false
	}
	t.base = &head{version: t.now.version, expiresMs: t.now.expiresMs}
	return t
}

// written returns what the transaction makes of a key in another shard, nil if it deletes it.
func (t *touched) written() *kvpb.Item {
	if !t.now.exists() {
		return nil
	}
	if t.keepsVersion() {
		return &kvpb.Item{Version: uint64(t.now.version), ExpiresMs: t.now.expiresMs}
	}
	rec, _ := decodeRecord(t.now.content[checksumBytes:]) // put has made it in this call
	return newItem(nil, 0, rec)
}

// unlock applies COMMAND_UNLOCK: it touches a key only if the lock that is named still stands
// (protocols.md rule 19: decisions write under their locks).
func (a *attemptApplier) unlock(at *kvpb.Attempt, v kv.Version) (*kvpb.Result, error) {
	for _, k := range at.Keys {
		if !a.st.owns(k.Key) {
			return a.wrongShard(), nil
		}
	}
	if at.Version >= uint64(v) {
		return &kvpb.Result{Status: kvpb.Status_STATUS_REJECTED, Detail: "the version is not above that of the transaction"}, nil
	}
	if err := a.locks.indexLocks(); err != nil {
		return nil, err
	}
	defer a.txn.reset()
	for _, k := range at.Keys {
		lock, err := a.locks.lockAt(k.Key)
		if err != nil {
			return nil, err
		}
		if lock == nil || !sameAttempt(lock.Id, at.Id) || lock.Keys[0].Lock != k.Lock {
			continue
		}
		if k.Write {
			t, err := a.records.touch(k.Key)
			if err != nil {
				return nil, err
			}
			if err := a.applyDecided(t, k.Item, kv.Version(at.Version)); err != nil {
				return nil, err
			}
		}
		a.batch.Delete(lockKey(nil, a.st.spaceOf(k.Key), k.Key))
		a.st.locks--
		a.locks.index.remove(lock)
	}
	a.records.commitTxn(kv.Version(at.Version))
	if a.locks.index.at[a.st.locked] == 0 {
		a.st.locked = a.locks.index.oldest()
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK}, nil
}

// applyDecided makes of a key what a decision says.
func (a *attemptApplier) applyDecided(t *touched, item *kvpb.Item, v kv.Version) error {
	switch {
	case item == nil:
		t.remove()
	case item.Version == 0:
		a.records.put(t, v, item.ExpiresMs, item.ContentType, item.Value)
	case kv.Version(item.Version) == t.now.version: // always, because the key was locked
		return a.records.setExpiry(t, item.ExpiresMs)
	}
	return nil
}

// recount finds out which locks and decisions are left in a state.
func (a *applyBatch) recount(st *state) (err error) {
	if st.locks+st.decisions == 0 {
		st.openTxns = openTxns{}
		return nil
	}
	st.openTxns, err = countOpen(a.newest(), &st.layout)
	return err
}
