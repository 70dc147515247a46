package client

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv/api"
)

// The documents of leases. A lease is a time to live that keys of a keyspace share: when it expires or
// is revoked, they are deleted at one revision. PutOptions.Lease attaches a key.
type (
	Lease   = api.Lease
	Revoked = api.Revoked
)

func leasePath(keyspace string, id int64) string {
	return keyspacePath(keyspace) + "/leases/" + strconv.FormatInt(id, 10)
}

// GrantLease creates a lease that expires after ttl, at least 2 s, unless it is renewed.
func (c *Client) GrantLease(ctx context.Context, keyspace string, ttl time.Duration) (Lease, error) {
	var l Lease
	err := c.controlDo(ctx, &request{method: http.MethodPost, target: keyspacePath(keyspace) + "/leases?ttl=" + ttl.String()}, &l)
	return l, err
}

// RenewLease begins the TTL of a lease again. Here and below, IsNotFound is true of the error if the
// lease has expired or was revoked.
func (c *Client) RenewLease(ctx context.Context, keyspace string, id int64) (Lease, error) {
	var l Lease
	err := c.controlDo(ctx, &request{method: http.MethodPost, target: leasePath(keyspace, id) + "/renew", urgent: true}, &l)
	return l, err
}

// RevokeLease deletes a lease and its keys.
func (c *Client) RevokeLease(ctx context.Context, keyspace string, id int64) (Revoked, error) {
	var r Revoked
	err := c.controlDo(ctx, &request{method: http.MethodDelete, target: leasePath(keyspace, id)}, &r)
	return r, err
}

// Lease returns one lease.
func (c *Client) Lease(ctx context.Context, keyspace string, id int64) (Lease, error) {
	var l Lease
	err := c.getJSON(ctx, leasePath(keyspace, id), &l)
	return l, err
}

// Leases returns the leases of a keyspace. More than 1,000 are read in pages, which are not one state.
func (c *Client) Leases(ctx context.Context, keyspace string) ([]Lease, error) {
	all := []Lease{}
	for query := ""; ; {
		var page api.Leases
		if err := c.getJSON(ctx, keyspacePath(keyspace)+"/leases"+query, &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Leases...); page.Next == 0 {
			return all, nil
		}
		query = "?after=" + strconv.FormatInt(page.Next, 10)
	}
}

// KeepAlive renews a lease now and after each third of its TTL. It returns when ctx ends, when the lease
// is gone, or when no renewal has succeeded for a whole TTL, so that the lease may be gone. The error
// is never nil. KeepAlive does not revoke the lease.
func (c *Client) KeepAlive(ctx context.Context, keyspace string, id int64) error {
	renewed := time.Now() // when the last successful renewal was sent
	lease, err := c.RenewLease(ctx, keyspace, id)
	if err != nil {
		return err
	}
	ttl := time.Duration(lease.TTL)
	for pause := ttl/3 - elapsed(renewed); ; {
		if err := c.sleep(ctx, pause); err != nil {
			return err
		}
		sent := time.Now()
		attempt, cancel := context.WithTimeout(ctx, ttl-elapsed(renewed))
		_, err := c.RenewLease(attempt, keyspace, id)
		cancel()
		switch {
		case err == nil:
			renewed, pause = sent, ttl/3-elapsed(sent)
		case ctx.Err() != nil:
			return ctx.Err()
		case IsNotFound(err) || elapsed(renewed)+ttl/10 >= ttl:
			return err
		default:
			pause = ttl / 10
		}
	}
}

// GrantLeaseWithID is GrantLease with an id that the caller chooses. If a lease has that id, IsConflict
// is true of the error.
func (c *Client) GrantLeaseWithID(ctx context.Context, keyspace string, id int64, ttl time.Duration) (Lease, error) {
	var l Lease
	target := keyspacePath(keyspace) + "/leases?ttl=" + ttl.String() + "&lease=" + strconv.FormatInt(id, 10)
	err := c.controlDo(ctx, &request{method: http.MethodPost, target: target}, &l)
	return l, err
}
