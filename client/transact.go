package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate-db/quorate/kv"
)

// Tx is a transaction that Client.Transact runs. It is valid until the function returns, and must
// not be used by several goroutines at once.
type Tx struct {
	ctx    context.Context
	client *Client
	seen   map[string]reading // of every key that was read or written
	commit Txn
	failed error // the first mistake, or read without an answer
}

// reading is what Tx.Get returns.
type reading struct {
	item Item
	err  error
}

// Transact runs fn, which reads through tx, decides, and writes through tx. The writes are applied
// together when fn returns, whichever keys they name, and only if nothing that fn has read has
// changed by then. Otherwise Transact waits a little and runs fn again, until ctx ends. So fn may
// run several times, and should have no effects outside tx.
//
// If fn returns an error, nothing is written, and Transact returns that error. IsOutcomeUnknown is
// true of the error if the writes may have been applied; Error.Commit then settles that.
func (c *Client) Transact(ctx context.Context, fn func(tx *Tx) error) error {
	for runs := 1; ; runs++ {
		tx := &Tx{ctx: ctx, client: c, seen: map[string]reading{}}
		err := fn(tx)
		if err == nil {
			err = tx.failed
		}
		if err != nil {
			tx.commit.Then = nil
		}
		// What fn has read may be of different moments, and its error a result of that. So the
		// conditions are checked in any case, unless a single read was all.
		if tx.failed != nil || len(tx.commit.Then) == 0 && len(tx.commit.If) < 2 {
			return err
		}
		_, commitErr := c.Txn(ctx, tx.commit)
		if e, ok := errors.AsType[*Error](commitErr); ok && e.Outcome == kv.OutcomeUnknown && e.IdempotencyKey != "" {
			tx.commit.IdempotencyKey = e.IdempotencyKey
			e.Commit = &tx.commit
		}
		if !IsConditionFailed(commitErr) {
			if err == nil {
				err = commitErr
			}
			return err
		}
		if cause := c.sleep(ctx, c.cfg.Retry.backoff(runs)); cause != nil {
			return changed(commitErr, runs, cause)
		}
	}
}

// changed returns the error of a transaction that met other writes until cause ended it.
func changed(err error, runs int, cause error) error {
	var e *Error
	if errors.As(err, &e) {
		e.Detail = fmt.Sprintf("other writes changed what the transaction had read, %d times", runs)
		e.Cause = cause
	}
	return err
}

// Get reads a key as Client.Get does. It sees the writes of the transaction itself; such an item
// has no version yet. A key that is read again is the same.
func (tx *Tx) Get(key string) (Item, error) {
	if r, ok := tx.seen[key]; ok {
		return r.item, r.err
	}
	item, err := tx.client.Get(tx.ctx, key, ReadOptions{})
	switch {
	case err == nil:
		tx.commit.If = append(tx.commit.If, IfVersion(key, item.Version))
	case IsNotFound(err):
		tx.commit.If = append(tx.commit.If, IfAbsent(key))
	default:
		tx.fail(err)
		return item, err
	}
	tx.seen[key] = reading{item, err}
	return item, err
}

// Put writes a key. The value must not be changed before Transact returns.
func (tx *Tx) Put(key string, value []byte) { tx.Write(PutOp(key, value)) }

// Delete removes a key if it exists.
func (tx *Tx) Delete(key string) { tx.Write(DeleteOp(key)) }

// Write adds a put, for example with a TTL, or a delete. The transaction fails if it gets any other
// operation, or one with a condition: what fn has read with Get is the condition.
func (tx *Tx) Write(op Op) {
	r := reading{item: Item{Key: op.Key, Value: op.Value, ContentType: op.ContentType}}
	switch {
	case op.IfMatch != 0 || op.IfAbsent || op.IfUnchanged != nil || op.Kind != OpPut && op.Kind != OpDelete:
		tx.fail(fmt.Errorf("client: a transaction writes with put and delete, without conditions: not %s of %q", op.Kind, op.Key))
		return
	case op.Kind == OpDelete:
		r = reading{err: &Error{Code: kv.CodeNotFound, Detail: "the transaction has deleted the key"}}
	}
	tx.commit.Then = append(tx.commit.Then, op)
	tx.seen[op.Key] = r
}

// fail has Transact return err, unless fn returns another error.
func (tx *Tx) fail(err error) {
	if tx.failed == nil {
		tx.failed = err
	}
}
