package client

import (
	"context"
	"errors"

	"github.com/quorate-db/quorate/kv"
)

// BatchOptions qualify a batch.
type BatchOptions struct {
	IdempotencyKey string // "" = one made for this call
}

// Batch applies independent operations, each atomic, and returns their results in order. It retries as
// a single write does, until no operation is left that may still succeed. The error is that of the whole
// request; if it is nil, single operations may still have failed. For all or nothing, call Txn with the
// operations as Then.
func (c *Client) Batch(ctx context.Context, ops []Op) ([]OpResult, error) {
	return c.BatchWith(ctx, ops, BatchOptions{})
}

// BatchWith is Batch with options. To complete a batch, pass all its operations again with the
// Error.IdempotencyKey of one that has failed. Those that were applied are not applied again.
func (c *Client) BatchWith(ctx context.Context, ops []Op, o BatchOptions) ([]OpResult, error) {
	encoded, err := wireOps(ops)
	if err != nil {
		return nil, err
	}
	req, err := post("/v1/batch", false, map[string][]wireOp{"ops": encoded})
	if err != nil {
		return nil, err
	}
	b := &batchProgress{ops: ops}
	req.idempotencyKey, req.batch = o.IdempotencyKey, b
	_, err = c.do(ctx, &req)
	if b.results == nil {
		return nil, err
	}
	for _, r := range b.results {
		if e, failed := errors.AsType[*Error](r.Err); failed {
			e.IdempotencyKey = req.idempotencyKey
			if b.lost && !r.settled() {
				e.doubt()
			}
		}
	}
	return b.results, nil
}

// batchProgress keeps invariant 2 for each operation of a batch, over all attempts.
type batchProgress struct {
	ops     []Op
	results []OpResult // nil until a response has had any
	lost    bool       // an attempt without results may have been applied
}

// merge records the results of an attempt. It returns an error if another attempt may improve them.
func (b *batchProgress) merge(resp *response) (again *Error) {
	var body struct {
		Results []wireOpResult `json:"results"`
	}
	var latest []OpResult
	err := decodeBody(resp, &body)
	if err == nil {
		latest, err = results(body.Results, b.ops)
	}
	if err != nil {
		b.lost = true
		return &Error{Code: kv.CodeInternal, Outcome: kv.OutcomeApplied, Status: resp.status, Detail: err.Error(), Cause: err}
	}
	for i, r := range latest {
		if b.results != nil && b.results[i].settled() {
			latest[i] = b.results[i]
			continue
		}
		if r.settled() {
			continue
		}
		e, _ := errors.AsType[*Error](r.Err)
		if e.Retryable {
			again = new(*e)
			again.Outcome = kv.OutcomeUnknown // other operations may have been applied
		}
		if b.results != nil && IsOutcomeUnknown(b.results[i].Err) {
			e.doubt()
		}
	}
	b.results = latest
	return again
}

// settled reports whether the result is the shard's own, which no later attempt changes.
func (r *OpResult) settled() bool {
	e, failed := errors.AsType[*Error](r.Err)
	return !failed || definite(e) || e.Code == kv.CodeNotFound
}
