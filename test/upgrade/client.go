package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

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

// DumpKeyspace returns the state of the keyspace of a recorded cluster.
func DumpKeyspace(ctx context.Context, c *client.Client) (*Keyspace, error) {
	space, err := c.Keyspace(ctx, KeyspaceName)
	if err != nil || space.Usage == nil {
		return nil, cmp.Or(err, errors.New("the keyspace's shard has not responded"))
	}
	out := &Keyspace{QuotaBytes: space.QuotaBytes, Revision: space.Usage.Revision}
	for item, err := range c.Scan(ctx, client.Range{Prefix: KeyspaceName + "/"}) {
		if err != nil {
			return nil, err
		}
		out.Keys = append(out.Keys, fmt.Sprint(item.Key, " ", item.CreateRevision, item.Revision, item.Writes, item.Lease))
	}
	leases, err := c.Leases(ctx, KeyspaceName)
	for _, lease := range leases {
		out.Leases = append(out.Leases, fmt.Sprint(lease.ID, time.Duration(lease.TTL), lease.Keys))
	}
	return out, err
}

// ItemOf converts an item of the client.
func ItemOf(item client.Item) Item {
	return Item{Key: []byte(item.Key), Value: append([]byte{}, item.Value...), ContentType: item.ContentType, Version: item.Version, Expires: item.Expires.UTC()}
}
