package client

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// TestIfUnchanged: every kind of write notices a change since the read, also of a key that was missing.
func TestIfUnchanged(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		ctx := t.Context()
		txn := func(op Op) func(*Item) error {
			return func(item *Item) error {
				op.IfUnchanged = item
				_, err := c.Txn(ctx, Txn{Then: []Op{op}})
				return err
			}
		}
		for name, write := range map[string]func(*Item) error{
			"put":    func(i *Item) error { _, err := c.Put(ctx, "k", nil, PutOptions{IfUnchanged: i}); return err },
			"delete": func(i *Item) error { _, err := c.Delete(ctx, "k", DeleteOptions{IfUnchanged: i}); return err },
			"touch":  func(i *Item) error { _, err := c.Touch(ctx, "k", time.Hour, TouchOptions{IfUnchanged: i}); return err },
			"batch": func(i *Item) error {
				res, err := c.Batch(ctx, []Op{{Kind: OpPut, Key: "k", IfUnchanged: i}})
				if err != nil {
					return err
				}
				return res[0].Err
			},
			"txn put": txn(PutOp("k", nil)), "txn add": txn(AddOp("k", 1)), "txn delete": txn(DeleteOp("k")), "txn touch": txn(TouchOp("k", time.Hour)),
		} {
			for _, exists := range []bool{false, true} {
				for _, changes := range []bool{false, true} {
					c.Delete(ctx, "k", DeleteOptions{})
					if exists {
						c.Put(ctx, "k", []byte("1"), PutOptions{})
					}
					item, _ := c.Get(ctx, "k", ReadOptions{})
					if changes {
						c.Put(ctx, "k", []byte("2"), PutOptions{})
					}
					err := write(&item)
					if IsConditionFailed(err) != changes || !changes && err != nil && !IsNotFound(err) {
						t.Errorf("%s, the key existed: %t, it changed: %t: %v", name, exists, changes, err)
					}
				}
			}
		}
	})
}

func TestConflictingConditionsAreRefused(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		ctx, put := t.Context(), []Op{PutOp("k", nil)}
		_, two := c.Put(ctx, "k", nil, PutOptions{IfUnchanged: &Item{}, IfMatch: 5})
		_, zero := c.Txn(ctx, Txn{If: []Guard{IfVersion("k", 0)}, Then: put})
		_, mixed := c.Txn(ctx, Txn{If: []Guard{{Key: "k", Version: 5, UnchangedSince: 5, Range: Range{Prefix: "k"}}}, Then: put})
		for i, err := range []error{two, zero, mixed} {
			if CodeOf(err) != kv.CodeInvalid || OutcomeOf(err) != kv.OutcomeNotApplied {
				t.Errorf("case %d: %v", i, err)
			}
		}
	})
}

// TestParseTxnAgreesWithTheServer: ParseTxn accepts a body only if the server accepts it too.
func TestParseTxnAgreesWithTheServer(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		for body, valid := range map[string]bool{
			`{"then":[{"op":"put","key":"k","value":"","if_absent":false}],"else":[]}`:                 true,
			`{"then":[{"op":"put","key_b64":"aw==","value":"\ud83d\ude00 \\ud83d \ufffd"}]}`:           true,
			`{"if":[{"key":"k","exists":false}],"then":[{"op":"add","key":"n","delta":0}]}`:            true,
			`{"if":[{"prefix":"","unchanged_since":"5"}],"then":[{"op":"touch","key":"k","ttl":"0"}]}`: true,

			`{"then":[{"op":"put","key":"k","value":"v","if_match":""}]}`:                    false,
			`{"then":[{"op":"put","key":"k","value":"v","if_match":null}]}`:                  false,
			`{"then":[{"op":"put","key":"k","value":"v","ttl":""}]}`:                         false,
			`{"if":[{"key":"k","exists":false}],"if":[],"then":[{"op":"delete","key":"k"}]}`: false,
			`{"if":[{"key":"k","exists":false}],"IF":[],"then":[{"op":"delete","key":"k"}]}`: false,
			`{"if":[{"key":"k","exists":true,"version":""}]}`:                                false,
			`{"then":[{"op":"put","key":"k"}]}`:                                              false,
			`{"then":[{"op":"add","key":"k"}]}`:                                              false,
			`{"then":[{"op":"delete","key":"k","value":"v"}]}`:                               false,
			`{"then":[{"op":"delete","key":"k","key_b64":"bA=="}]}`:                          false,
			`{"then":[{"op":"put","key":"k","value":"\ud83d"}]}`:                             false,
			"{\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"gr\xfcn\"}]}":              false,
		} {
			if _, err := ParseTxn([]byte(body)); (err == nil) != valid {
				t.Errorf("ParseTxn(%s): %v", body, err)
			}
			if _, _, err := c.TxnJSON(t.Context(), []byte(body), ""); (CodeOf(err) != kv.CodeInvalid) != valid {
				t.Errorf("TxnJSON(%s): %v", body, err)
			}
		}
	})
}
