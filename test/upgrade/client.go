package upgrade

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/quorate-db/quorate/client"
)

// Send sends the request once, and returns the body of a successful response.
func (r Request) Send(ctx context.Context, endpoint, token string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, r.Method, endpoint+r.Target, strings.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if r.Body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if r.IdempotencyKey != "" {
		req.Header.Set("Idempotency-Key", r.IdempotencyKey)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %d %s", r.Method, r.Target, resp.StatusCode, body)
	}
	return body, err
}

// Dump returns all keys of a cluster.
func Dump(ctx context.Context, c *client.Client) ([]Item, error) {
	var items []Item
	for item, err := range c.Scan(ctx, client.Range{}) {
		if err != nil {
			return nil, err
		}
		items = append(items, ItemOf(item))
	}
	return items, nil
}

// ItemOf converts an item of the client.
func ItemOf(item client.Item) Item {
	return Item{Key: []byte(item.Key), Value: append([]byte{}, item.Value...), ContentType: item.ContentType, Version: item.Version, Expires: item.Expires.UTC()}
}
