package client

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// Guard is a condition of a transaction on one key, or on a range.
type Guard struct {
	Key string

	// Exactly one of these is set.
	Version kv.Version // the key has this version
	Exists  *bool      // the key exists, or does not
	Value   []byte     // the key has this value; nil = not asked
	AtLeast *int64     // the value is a decimal number, and not less; an absent key is 0
	AtMost  *int64     // the same, and not greater

	// Instead of Key: no key in Range has been written or deleted since this version.
	UnchangedSince kv.Version
	Range          Range // only Prefix, or Start and End
}

// IfVersion holds if the key has the version.
func IfVersion(key string, v kv.Version) Guard { return Guard{Key: key, Version: v} }

// IfExists holds if the key exists.
func IfExists(key string) Guard { yes := true; return Guard{Key: key, Exists: &yes} }

// IfAbsent holds if the key does not exist.
func IfAbsent(key string) Guard { no := false; return Guard{Key: key, Exists: &no} }

// IfValue holds if the key has the value.
func IfValue(key string, value []byte) Guard {
	if value == nil {
		value = []byte{}
	}
	return Guard{Key: key, Value: value}
}

// IfAtLeast holds if the key's counter is n or greater. A key that does not exist counts as 0. If the
// value is no number, the transaction fails with kv.CodeConflict.
func IfAtLeast(key string, n int64) Guard { return Guard{Key: key, AtLeast: &n} }

// IfAtMost holds if the key's counter is n or less. Otherwise it is like IfAtLeast.
func IfAtMost(key string, n int64) Guard { return Guard{Key: key, AtMost: &n} }

// IfUnchanged holds if no key in a range has been written or deleted since a version: Page.At of a
// page that was read with Range.Snapshot. Other versions may miss changes.
func IfUnchanged(r Range, since kv.Version) Guard { return Guard{Range: r, UnchangedSince: since} }

// OpKind is the kind of an Op.
type OpKind string

// The operations of transactions; OpGet is not for batches.
const (
	OpPut    OpKind = "put"
	OpDelete OpKind = "delete"
	OpAdd    OpKind = "add"
	OpTouch  OpKind = "touch"
	OpGet    OpKind = "get"
)

// Op is one operation of a transaction or a batch.
type Op struct {
	Kind        OpKind
	Key         string
	Value       []byte        // put
	ContentType string        // put
	TTL         time.Duration // put, add, touch; 0 = none
	Delta       int64         // add
	IfMatch     kv.Version    // in Txn.Then, a condition of the whole transaction; not in Txn.Else; 0 = none
	IfAbsent    bool          // as IfMatch
	KeepExpiry  bool          // put, add: as in PutOptions
	Lease       int64         // put, add: as in PutOptions

	// IfUnchanged is as in PutOptions, and otherwise as IfMatch. The server refuses a batch in which
	// a delete or a touch has an item that was not found.
	IfUnchanged *Item
}

// PutOp, DeleteOp, AddOp, TouchOp and GetOp make the operations.
func PutOp(key string, value []byte) Op { return Op{Kind: OpPut, Key: key, Value: value} }

// DeleteOp removes a key.
func DeleteOp(key string) Op { return Op{Kind: OpDelete, Key: key} }

// AddOp adds to a counter.
func AddOp(key string, delta int64) Op { return Op{Kind: OpAdd, Key: key, Delta: delta} }

// TouchOp lets a key expire after ttl, or never if that is 0, and leaves its value and version as
// they are.
func TouchOp(key string, ttl time.Duration) Op { return Op{Kind: OpTouch, Key: key, TTL: ttl} }

// GetOp reads a key.
func GetOp(key string) Op { return Op{Kind: OpGet, Key: key} }

// Txn is an atomic transaction: if all guards hold, Then is applied, or else Else.
type Txn struct {
	If   []Guard
	Then []Op
	Else []Op

	IdempotencyKey string // "" = one made for this call
}

// TxnResult answers a Txn.
type TxnResult struct {
	Succeeded bool       // the guards held, Then ran
	Version   kv.Version // of everything that it wrote; 0 if it wrote nothing
	Results   []OpResult // of the branch that ran, in order
	Replayed  bool
	Served    Served
}

// OpResult answers an Op.
type OpResult struct {
	Err      error      // of a batch's operation: an *Error; nil within a transaction
	Status   int        // of a batch's operation: the HTTP status it would have had as a request
	Version  kv.Version // of a batch's operation that wrote; get, touch: the key's
	Created  bool       // put: there was no such key
	Deleted  bool       // delete: there was one
	Number   int64      // add: the value after it
	Item     *Item      // get, touch: nil if the key does not exist. touch: without the value
	Replayed bool       // batch: applied by an earlier attempt
}

// Txn applies a transaction. If a guard is false and there is no Else, the error satisfies
// IsConditionFailed.
func (c *Client) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	w, err := t.wire()
	if err != nil {
		return TxnResult{}, err
	}
	req, err := post("/v1/txn", false, w)
	if err != nil {
		return TxnResult{}, err
	}
	req.idempotencyKey = t.IdempotencyKey
	req.key, req.route = t.firstKey()
	return c.txn(ctx, req, &t)
}

// txn sends a transaction. It needs the kinds of t's operations to decode their results.
func (c *Client) txn(ctx context.Context, req request, t *Txn) (TxnResult, error) {
	resp, err := c.do(ctx, &req)
	if err != nil {
		return TxnResult{}, err
	}
	var body struct {
		Succeeded bool           `json:"succeeded"`
		Version   decimal        `json:"version"`
		Results   []wireOpResult `json:"results"`
	}
	if err := decodeBody(&resp, &body); err != nil {
		return TxnResult{}, c.undecodable(&req, &resp, err)
	}
	out := TxnResult{Succeeded: body.Succeeded, Version: kv.Version(body.Version), Replayed: resp.replayed, Served: resp.served()}
	ran := t.Then
	if !body.Succeeded {
		ran = t.Else
	}
	if out.Results, err = results(body.Results, ran); err != nil {
		return TxnResult{}, c.undecodable(&req, &resp, err)
	}
	return out, nil
}

func (t *Txn) firstKey() (string, bool) {
	switch {
	case len(t.If) > 0:
		return max(t.If[0].Key, t.If[0].Range.Prefix, t.If[0].Range.Start), true
	case len(t.Then) > 0:
		return t.Then[0].Key, true
	case len(t.Else) > 0:
		return t.Else[0].Key, true
	}
	return "", false
}

type wireGuard struct {
	Key      *string  `json:"key,omitempty"`
	KeyB64   []byte   `json:"key_b64,omitempty"`
	Version  string   `json:"version,omitempty"`
	Exists   *bool    `json:"exists,omitempty"`
	Value    *string  `json:"value,omitempty"`
	ValueB64 []byte   `json:"value_b64,omitempty"`
	AtLeast  *integer `json:"at_least,omitempty"`
	AtMost   *integer `json:"at_most,omitempty"`
	wireBounds
	UnchangedSince string `json:"unchanged_since,omitempty"`
}

type wireOp struct {
	Op          OpKind   `json:"op"`
	Key         *string  `json:"key,omitempty"`
	KeyB64      []byte   `json:"key_b64,omitempty"`
	Value       *string  `json:"value,omitempty"`
	ValueB64    []byte   `json:"value_b64,omitempty"`
	ContentType string   `json:"content_type,omitempty"`
	TTL         string   `json:"ttl,omitempty"`
	Delta       *integer `json:"delta,omitempty"`
	IfMatch     string   `json:"if_match,omitempty"`
	IfAbsent    bool     `json:"if_absent,omitempty"`
	KeepExpiry  bool     `json:"keep_expiry,omitempty"`
	Lease       integer  `json:"lease,omitempty"`
}

type wireTxn struct {
	If   []wireGuard `json:"if,omitempty"`
	Then []wireOp    `json:"then,omitempty"`
	Else []wireOp    `json:"else,omitempty"`
}

func (t *Txn) wire() (w wireTxn, err error) {
	if w.Then, err = wireOps(t.Then); err != nil {
		return w, err
	}
	for _, g := range t.If {
		w.If = append(w.If, g.wire())
	}
	for i, op := range t.Then {
		// The API has if_absent only for operations that can create a key.
		if op.IfUnchanged != nil && w.Then[i].IfAbsent && (op.Kind == OpDelete || op.Kind == OpTouch) {
			w.Then[i].IfAbsent = false
			w.If = append(w.If, IfAbsent(op.Key).wire())
		}
	}
	w.Else, err = wireOps(t.Else)
	return w, err
}

// wire encodes every condition that is set, so that the server refuses a guard with several.
func (g Guard) wire() wireGuard {
	w := wireGuard{Exists: g.Exists, AtLeast: (*integer)(g.AtLeast), AtMost: (*integer)(g.AtMost)}
	if g.UnchangedSince != 0 {
		w.wireBounds, w.UnchangedSince = g.Range.bounds(), g.UnchangedSince.String()
	} else {
		w.Key, w.KeyB64 = api.Encode(g.Key)
	}
	if g.Version != 0 {
		w.Version = g.Version.String()
	}
	if g.Value != nil {
		w.Value, w.ValueB64 = api.Encode(g.Value)
	}
	return w
}

func wireOps(ops []Op) ([]wireOp, error) {
	out := make([]wireOp, len(ops))
	for i, op := range ops {
		cond, err := conditionOf(op.IfUnchanged, op.IfMatch, op.IfAbsent)
		if err != nil {
			return nil, err
		}
		w := wireOp{Op: op.Kind, IfAbsent: cond.absent, KeepExpiry: op.KeepExpiry, Lease: integer(op.Lease)}
		w.Key, w.KeyB64 = api.Encode(op.Key)
		if op.Kind == OpPut {
			w.Value, w.ValueB64 = api.Encode(op.Value)
			w.ContentType = op.ContentType
		}
		if op.Kind == OpAdd {
			w.Delta = (*integer)(&op.Delta)
		}
		if op.TTL != 0 || op.Kind == OpTouch {
			w.TTL = op.TTL.String()
		}
		if cond.version != 0 {
			w.IfMatch = cond.version.String()
		}
		out[i] = w
	}
	return out, nil
}

// wireOpResult is an operation's answer; in a batch it may be a problem instead.
type wireOpResult struct {
	problemFields
	itemFields         // of a get; an add's value is the number
	Version    decimal `json:"version"`
	Found      bool    `json:"found"`
	Created    bool    `json:"created"`
	Deleted    int     `json:"deleted"`
	Replayed   bool    `json:"replayed"`
}

// results decodes the answers to ops.
func results(in []wireOpResult, ops []Op) ([]OpResult, error) {
	if len(in) != len(ops) {
		return nil, fmt.Errorf("%d results for %d operations", len(in), len(ops))
	}
	out := make([]OpResult, len(ops))
	for i := range in {
		if err := in[i].result(ops[i].Kind, &out[i]); err != nil {
			return nil, fmt.Errorf("result %d: %w", i, err)
		}
	}
	return out, nil
}

func (w *wireOpResult) result(kind OpKind, r *OpResult) error {
	version := kv.Version(w.Version)
	r.Status = w.Status
	if w.Code != "" {
		e := w.toError(w.Status, false)
		e.Version = version
		r.Err = e
		return nil
	}
	r.Version, r.Created, r.Deleted, r.Replayed = version, w.Created, w.Deleted > 0, w.Replayed
	switch {
	case kind == OpAdd:
		n, err := strconv.ParseInt(api.Decode(w.Value, w.ValueB64), 10, 64)
		if err != nil {
			return err
		}
		r.Number = n
	case w.Found:
		item := w.item(version)
		r.Item = &item
	}
	return nil
}
