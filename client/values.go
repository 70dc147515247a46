package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/quorate-db/quorate/kv"
)

// Find is Get for a key that may be missing: it then returns found == false, and no error.
func (c *Client) Find(ctx context.Context, key string, o ReadOptions) (item Item, found bool, err error) {
	item, err = c.Get(ctx, key, o)
	if IsNotFound(err) {
		return Item{}, false, nil
	}
	return item, err == nil, err
}

// GetJSON is Find, and decodes the value with json.Unmarshal. A missing key leaves into as it is.
func (c *Client) GetJSON(ctx context.Context, key string, into any, o ReadOptions) (item Item, found bool, err error) {
	item, found, err = c.Find(ctx, key, o)
	if !found {
		return item, false, err
	}
	if err := json.Unmarshal(item.Value, into); err != nil {
		return item, true, &Error{Code: kv.CodeInvalid, Detail: fmt.Sprintf("decode the value of %q: %v", key, err), Cause: err}
	}
	return item, true, nil
}

// PutJSON is Put of a value that json.Marshal encodes. The default content type is application/json.
func (c *Client) PutJSON(ctx context.Context, key string, value any, o PutOptions) (PutResult, error) {
	encoded, err := json.Marshal(value)
	if err != nil {
		detail := fmt.Sprintf("encode the value of %q: %v", key, err)
		return PutResult{}, &Error{Code: kv.CodeInvalid, Outcome: kv.OutcomeNotApplied, Detail: detail, Cause: err}
	}
	o.ContentType = cmp.Or(o.ContentType, "application/json")
	return c.Put(ctx, key, encoded, o)
}
