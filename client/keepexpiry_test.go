package client

import (
	"testing"
	"time"
)

func TestKeepExpiry(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		ctx, one := t.Context(), []byte("1")
		parsed, err := ParseTxn([]byte(`{"then":[{"op":"add","key":"k","delta":1,"ttl":"9h","keep_expiry":true}]}`))
		if err != nil {
			t.Fatal(err)
		}
		var first time.Time
		for i, write := range []func() (any, error){
			func() (any, error) { return c.Add(ctx, "k", 1, AddOptions{TTL: time.Hour, KeepExpiry: true}) },
			func() (any, error) { return c.Add(ctx, "k", 1, AddOptions{TTL: 2 * time.Hour, KeepExpiry: true}) },
			func() (any, error) { return c.Put(ctx, "k", one, PutOptions{TTL: 3 * time.Hour, KeepExpiry: true}) },
			func() (any, error) { return c.Put(ctx, "k", one, PutOptions{KeepExpiry: true}) },
			func() (any, error) {
				return c.Txn(ctx, Txn{Then: []Op{{Kind: OpPut, Key: "k", Value: one, KeepExpiry: true}}})
			},
			func() (any, error) { return c.Txn(ctx, parsed) },
		} {
			if _, err := write(); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			item, err := c.Get(ctx, "k", ReadOptions{})
			if i == 0 {
				first = item.Expires
			}
			if err != nil || first.IsZero() || !item.Expires.Equal(first) {
				t.Errorf("after write %d the key expires at %s, at first at %s: %v", i, item.Expires, first, err)
			}
		}
		if _, err := c.Txn(ctx, Txn{Then: []Op{{Kind: OpDelete, Key: "k", KeepExpiry: true}}}); err == nil {
			t.Error("a delete with KeepExpiry was accepted")
		}
	})
}
