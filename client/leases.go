package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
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

// renewPauseMax bounds the pause after a renewal that failed. A lease that the cluster has spared
// through an outage does not wait long for its holder.
const renewPauseMax = time.Second

// KeepAlive renews a lease now and after each third of its TTL. It returns when ctx ends, when the lease
// is gone, when a renewal is refused, or when none has succeeded for almost a whole TTL, so that the
// lease may be gone. The error is never nil. KeepAlive does not revoke the lease.
//
// The cluster spares leases through an outage. To keep one beyond it, use KeepAliveNotify.
func (c *Client) KeepAlive(ctx context.Context, keyspace string, id int64) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var doubt error
	err := c.KeepAliveNotify(ctx, keyspace, id, func(err error) {
		doubt = err
		stop()
	})
	return cmp.Or(doubt, err)
}

// KeepAliveNotify is like KeepAlive, but goes on trying when the lease may be gone: no renewal has
// succeeded for nine tenths of its TTL, or the first one has failed. It then calls notify with the last
// error, and with nil when a renewal succeeds again. Renewals wait for notify to return.
func (c *Client) KeepAliveNotify(ctx context.Context, keyspace string, id int64, notify func(error)) error {
	var ttl time.Duration
	var renewed time.Time // when the last successful renewal was sent
	for doubt := false; ; {
		limit := c.cfg.Timeout
		if doubt && ttl > 0 {
			limit = ttl / 2
		} else if ttl > 0 {
			limit = ttl - ttl/10 - elapsed(renewed)
		}
		sent := time.Now()
		attempt, cancel := context.WithTimeout(ctx, limit)
		lease, err := c.RenewLease(attempt, keyspace, id)
		cancel()
		pause := min(cmp.Or(ttl/10, renewPauseMax), renewPauseMax)
		switch {
		case err == nil:
			ttl, renewed = time.Duration(lease.TTL), sent
			if pause = ttl/3 - elapsed(sent); doubt {
				doubt = false
				notify(nil)
			}
		case ctx.Err() != nil:
			return ctx.Err()
		case refusedForGood(err):
			return err
		case !doubt && (ttl == 0 || elapsed(renewed)+pause >= ttl-ttl/10):
			doubt = true
			notify(err)
		}
		if err := c.sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// refusedForGood reports whether repeating a renewal is pointless. An error from a proxy, or from a node
// that is in trouble itself, says nothing about the lease.
func refusedForGood(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && !e.Retryable && (e.Code == kv.CodeWrongCluster || e.Status/100 == 4)
}

// GrantLeaseWithID is GrantLease with an id that the caller chooses. If a lease has that id, IsConflict
// is true of the error.
func (c *Client) GrantLeaseWithID(ctx context.Context, keyspace string, id int64, ttl time.Duration) (Lease, error) {
	var l Lease
	target := keyspacePath(keyspace) + "/leases?ttl=" + ttl.String() + "&lease=" + strconv.FormatInt(id, 10)
	err := c.controlDo(ctx, &request{method: http.MethodPost, target: target}, &l)
	return l, err
}
