package client

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// ReadOptions qualify a read; the zero value is a linearizable read of the
// current version.
type ReadOptions = kv.ReadOptions

// Item is one key as it was read. Keys are any bytes; a string holds them.
type Item struct {
	Key         string
	Value       []byte // nil if only keys were asked for
	Version     kv.Version
	ContentType string
	Expires     time.Time // zero: never
	Served      Served    // of a single Get only

	// In a keyspace. Get sets only Revision and Lease.
	Revision, CreateRevision int64 // of the last put, and of the first
	Writes                   int64 // puts since the key was created
	Lease                    int64 // 0 = none
	LeaseTTL                 time.Duration
}

// Served describes which node answered and how.
type Served struct {
	Shard       kv.ShardID
	Node        string         // its id
	Consistency kv.Consistency // "" for writes
}

// PutOptions qualify a write. At most one of IfUnchanged, IfMatch and IfAbsent.
type PutOptions struct {
	TTL            time.Duration // 0 = the key does not expire
	IfMatch        kv.Version    // write only if this is the key's version; 0 = no condition
	IfAbsent       bool          // write only if the key does not exist
	Wait           time.Duration // with IfAbsent: how long to wait for the key to be removed; at most kv.RequestTimeoutMax
	Waited         time.Duration // how long earlier calls have waited for it, which counts: the oldest waiter is the next
	ContentType    string        // stored with the value
	Lease          int64         // in a keyspace, instead of TTL: attach the key to this lease; 0 = none
	IdempotencyKey string        // "" = one made for this call

	// KeepExpiry leaves the expiry of a key that exists as it is, so TTL counts from the key's
	// creation. The cluster needs kv.Level3.
	KeepExpiry bool

	// IfUnchanged writes only if the key is as Get returned it: at the same version, or still absent
	// if Get did not find it. Prefer it to IfMatch, for which the version of a missing key means
	// "no condition".
	IfUnchanged *Item
}

// PutResult is the result of a put that was applied.
type PutResult struct {
	Version  kv.Version
	Created  bool // there was no such key
	Replayed bool // applied by an earlier attempt or call with the same idempotency key
	Served   Served
}

// Get reads one key. A key that does not exist is an error of which IsNotFound
// is true.
func (c *Client) Get(ctx context.Context, key string, o ReadOptions) (Item, error) {
	if o == (ReadOptions{}) && c.routes != nil && c.cfg.Transport == nil {
		defer c.gets.Add(-1)
		if c.gets.Add(1) > combineFrom && !c.closed.Load() {
			return c.getCombined(ctx, key)
		}
	}
	return c.get(ctx, key, o)
}

func (c *Client) get(ctx context.Context, key string, o ReadOptions) (Item, error) {
	req := request{method: http.MethodGet, read: true, key: key, route: o.Consistency != kv.Stale}
	if o == (ReadOptions{}) {
		req.target = keyTarget(key, "")
	} else {
		req.target = keyTarget(key, readQuery(o).String())
	}
	resp, err := c.do(ctx, &req)
	if err != nil {
		return Item{}, err
	}
	item := Item{Key: key, Value: resp.body, Version: resp.version, ContentType: resp.contentType, Served: resp.served()}
	item.Revision, item.Lease = resp.revision, resp.lease
	if resp.expires != "" {
		item.Expires = parseExpires(resp.expires)
	}
	if item.Value == nil {
		item.Value = []byte{}
	}
	return item, nil
}

// readQuery writes read options as parameters.
func readQuery(o ReadOptions) *queryString {
	var q queryString
	if o.Consistency != "" {
		q.add("consistency", string(o.Consistency))
	}
	if o.MaxStaleness != 0 {
		q.add("max_staleness", o.MaxStaleness.String())
	}
	if o.At != 0 {
		q.add("at", o.At.String())
	}
	if o.MinVersion != 0 {
		q.add("min_version", o.MinVersion.String())
	}
	return &q
}

func (r *response) served() Served {
	return Served{Shard: r.shard, Node: r.servedBy, Consistency: r.consistency}
}

// Put writes one key. The value must not be changed during the call.
func (c *Client) Put(ctx context.Context, key string, value []byte, o PutOptions) (PutResult, error) {
	if o == (PutOptions{}) && c.routes != nil && c.cfg.Transport == nil && len(key)+len(value) <= combinePutBytes {
		defer c.puts.Add(-1)
		if c.puts.Add(1) > combineFrom && !c.closed.Load() {
			return c.putCombined(ctx, key, value)
		}
	}
	return c.put(ctx, key, value, o)
}

func putRequest(key string, value []byte, o PutOptions) (request, error) {
	req := request{
		method: http.MethodPut, body: value, key: key, route: true,
		contentType: o.ContentType, idempotencyKey: o.IdempotencyKey, wait: o.Wait,
	}
	if err := req.require(o.IfUnchanged, o.IfMatch, o.IfAbsent); err != nil {
		return request{}, err
	}
	var query queryString
	if o.TTL != 0 {
		query.add("ttl", o.TTL.String())
	}
	if o.KeepExpiry {
		query.add("keep_expiry", "true")
	}
	if o.Lease != 0 {
		query.add("lease", strconv.FormatInt(o.Lease, 10))
	}
	if o.Wait != 0 {
		query.add("wait", o.Wait.String())
		if o.Waited > 0 {
			query.add("waited", o.Waited.String())
		}
	}
	req.target = keyTarget(key, query.String())
	return req, nil
}

func (c *Client) put(ctx context.Context, key string, value []byte, o PutOptions) (PutResult, error) {
	req, err := putRequest(key, value, o)
	if err != nil {
		return PutResult{}, err
	}
	resp, err := c.do(ctx, &req)
	if err != nil {
		return PutResult{}, err
	}
	return PutResult{
		Version: resp.version, Created: resp.status == http.StatusCreated,
		Replayed: resp.replayed, Served: resp.served(),
	}, nil
}

// DeleteOptions qualify a deletion.
type DeleteOptions struct {
	IfMatch        kv.Version // delete only if this is the key's version; 0 = no condition
	IdempotencyKey string
	IfUnchanged    *Item // as in PutOptions
}

// DeleteResult is the result of a delete that was applied.
type DeleteResult struct {
	Deleted  int        // how many keys there were to delete
	Version  kv.Version // of the deletion, if known
	Replayed bool
	Served   Served
}

// Delete removes one key. That there was none is not an error.
func (c *Client) Delete(ctx context.Context, key string, o DeleteOptions) (DeleteResult, error) {
	req := request{method: http.MethodDelete, target: keyTarget(key, ""), key: key, route: true, idempotencyKey: o.IdempotencyKey}
	if err := req.require(o.IfUnchanged, o.IfMatch, false); err != nil {
		return DeleteResult{}, err
	}
	return c.delete(ctx, req)
}

// DeletePrefix removes all keys with a prefix; it is not atomic. The server refuses the empty
// prefix: use DeleteAll.
func (c *Client) DeletePrefix(ctx context.Context, prefix string) (DeleteResult, error) {
	var q queryString
	q.add("prefix", prefix)
	return c.delete(ctx, request{method: http.MethodDelete, target: "/v1/kv?" + q.String()})
}

// DeleteRange removes the keys in [start, end), not atomically. An empty end has no bound, and logs a
// warning. A range without any bound is refused. Prefer DeleteBetween and DeleteFrom, with which a variable
// that was never set cannot widen the range.
func (c *Client) DeleteRange(ctx context.Context, start, end string) (DeleteResult, error) {
	if end == "" {
		c.warnings.once("DeleteRange with an empty end deletes all keys from its start on: use DeleteFrom or DeleteBetween")
		return c.DeleteFrom(ctx, start)
	}
	var q queryString
	q.add("start", start)
	q.add("end", end)
	return c.delete(ctx, request{method: http.MethodDelete, target: "/v1/kv?" + q.String()})
}

// DeleteBetween removes the keys in [start, end), not atomically. It refuses an empty bound.
func (c *Client) DeleteBetween(ctx context.Context, start, end string) (DeleteResult, error) {
	if start == "" || end == "" {
		return DeleteResult{}, &Error{Code: kv.CodeInvalid, Outcome: kv.OutcomeNotApplied, Detail: "DeleteBetween needs a start and an end"}
	}
	return c.DeleteRange(ctx, start, end)
}

// DeleteFrom removes all keys from start on, not atomically. The server refuses an empty start.
func (c *Client) DeleteFrom(ctx context.Context, start string) (DeleteResult, error) {
	var q queryString
	q.add("start", start)
	return c.delete(ctx, request{method: http.MethodDelete, target: "/v1/kv?" + q.String()})
}

// DeleteAll removes every key; it is not atomic.
func (c *Client) DeleteAll(ctx context.Context) (DeleteResult, error) {
	return c.delete(ctx, request{method: http.MethodDelete, target: "/v1/kv?all=true"})
}

// DeleteAtomic removes all keys of a range at one version, or none. The range is Prefix, or Start and
// End. If it has more than kv.OpsMax keys, IsConflict is true of the error.
func (c *Client) DeleteAtomic(ctx context.Context, r Range) (DeleteResult, error) {
	var q queryString
	r.addBounds(&q)
	q.add("atomic", "true")
	return c.delete(ctx, request{method: http.MethodDelete, target: "/v1/kv?" + q.String()})
}

func (c *Client) delete(ctx context.Context, req request) (DeleteResult, error) {
	resp, err := c.do(ctx, &req)
	if err != nil {
		return DeleteResult{}, err
	}
	return DeleteResult{Deleted: resp.deleted, Version: resp.version, Replayed: resp.replayed, Served: resp.served()}, nil
}

// AddOptions qualify an addition.
type AddOptions struct {
	TTL            time.Duration // from now; 0 = the expiry stays as it is
	IdempotencyKey string

	// KeepExpiry leaves the expiry of a key that exists as it is, so TTL counts from the key's
	// creation. The cluster needs kv.Level3.
	KeepExpiry bool
}

// AddResult is the result of an addition that was applied.
type AddResult struct {
	Value    int64 // after it
	Version  kv.Version
	Replayed bool
	Served   Served
}

// Add adds to a counter: a key whose value is a decimal number; a key that does
// not exist counts as 0. IsConflict is true of the error if the value is not a
// number or would overflow.
func (c *Client) Add(ctx context.Context, key string, delta int64, o AddOptions) (AddResult, error) {
	query := "op=add&delta=" + strconv.FormatInt(delta, 10)
	if o.TTL != 0 {
		query += "&ttl=" + o.TTL.String()
	}
	if o.KeepExpiry {
		query += "&keep_expiry=true"
	}
	req := request{
		method: http.MethodPost, target: keyTarget(key, query), key: key, route: true,
		idempotencyKey: o.IdempotencyKey,
	}
	resp, err := c.do(ctx, &req)
	if err != nil {
		return AddResult{}, err
	}
	var body struct {
		Value   decimal `json:"value"`
		Version decimal `json:"version"`
	}
	if err := decodeBody(&resp, &body); err != nil {
		return AddResult{}, c.undecodable(&req, &resp, err)
	}
	return AddResult{
		Value: int64(body.Value), Version: max(kv.Version(body.Version), resp.version),
		Replayed: resp.replayed, Served: resp.served(),
	}, nil
}

// TouchOptions qualify a Touch.
type TouchOptions struct {
	IfMatch        kv.Version // only if this is the key's version; 0 = no condition
	IdempotencyKey string
	IfUnchanged    *Item // as in PutOptions
}

// TouchResult is the result of a touch that was applied.
type TouchResult struct {
	Version  kv.Version // of the key, as before
	Expires  time.Time
	Replayed bool
	Served   Served
}

// Touch lets a key expire after ttl, or never if that is 0, and leaves its value and version as they
// are. A key that does not exist is an error of which IsNotFound is true.
func (c *Client) Touch(ctx context.Context, key string, ttl time.Duration, o TouchOptions) (TouchResult, error) {
	req := touchRequest(key, ttl)
	req.idempotencyKey = o.IdempotencyKey
	if err := req.require(o.IfUnchanged, o.IfMatch, false); err != nil {
		return TouchResult{}, err
	}
	resp, err := c.do(ctx, &req)
	if err != nil {
		return TouchResult{}, err
	}
	return TouchResult{
		Version: resp.version, Expires: parseExpires(resp.expires), Replayed: resp.replayed, Served: resp.served(),
	}, nil
}

func touchRequest(key string, ttl time.Duration) request {
	return request{method: http.MethodPost, target: keyTarget(key, "op=touch&ttl="+ttl.String()), key: key, route: true}
}

// parseExpires reads the Quorate-Expires header; nonsense counts as never.
func parseExpires(s string) time.Time {
	if t, err := time.Parse(time.RFC3339Nano, s); err == nil {
		return t
	}
	if ms, err := strconv.ParseInt(s, 10, 64); err == nil && ms > 0 {
		return time.UnixMilli(ms)
	}
	if t, err := http.ParseTime(s); err == nil {
		return t
	}
	return time.Time{}
}
