package client

import (
	"context"
	"encoding/base64"
	"net/url"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// The documents of Hot.
type (
	Hot      = api.Hot
	HotKey   = api.HotKey
	HotRates = api.HotRates
)

// HotQuery asks for the busiest keys and prefixes.
type HotQuery struct {
	By     kv.HotMeasure // "" = kv.HotOperations
	Prefix string        // only keys that begin with it
	Limit  int           // of keys, and of prefixes; 0 = kv.HotDefault
}

// Hot returns the busiest of the keys that the token may read, estimated from a sample of recent
// requests. Nodes that do not answer are listed in Missing.
func (c *Client) Hot(ctx context.Context, q HotQuery) (Hot, error) {
	v := url.Values{}
	if q.By != "" {
		v.Set("by", string(q.By))
	}
	if q.Prefix != "" {
		v.Set("enc", "base64url")
		v.Set("prefix", base64.RawURLEncoding.EncodeToString([]byte(q.Prefix)))
	}
	if q.Limit != 0 {
		v.Set("limit", strconv.Itoa(q.Limit))
	}
	var hot Hot
	err := c.getJSON(ctx, "/v1/hot?"+v.Encode(), &hot)
	return hot, err
}
