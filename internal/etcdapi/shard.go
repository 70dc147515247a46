package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// open finds the keyspace. One that is missing may be about to appear, so clients are to try again.
func (c *call) open() error {
	info, ok := c.s.opts.Find(c.s.opts.Keyspace)
	if !ok {
		return kv.Refused(kvpb.Reason_REASON_NO_KEYSPACE, kv.OutcomeNotApplied, "")
	}
	c.prefix, c.quota = info.Prefix, info.Wanted.GetQuotaBytes()
	return nil
}

// state is the present of a keyspace.
type state struct {
	revision, compacted, bytes int64
	leader                     kv.NodeID
}

func (c *call) state() (state, error) {
	served, err := c.look(c.Context(), 0)
	k := served.Keyspace
	return state{k.GetRevision(), k.GetCompactedRevision(), k.GetRetainedBytes(), served.Node}, err
}

// look reads the keyspace's status, and the version of a revision unless that is 0.
func (c *call) look(ctx context.Context, revision int64) (kv.Served, error) {
	return c.StatusUnchecked(ctx, c.prefix, kv.ReadOptions{Keyspace: c.s.opts.Keyspace, AtRevision: revision})
}

// view is the state that a range reads. Its first read fixes it for the others.
type view struct {
	version  kv.Version // 0 = by revision
	revision int64      // 0 = the present
	stale    bool
	shown    int64 // the revision that is read; 0 if the view began with a version
	current  int64 // the keyspace's revision at the first read
}

func (c *call) options(v *view) kv.ReadOptions {
	o := kv.ReadOptions{Keyspace: c.s.opts.Keyspace, At: v.version}
	if v.version == 0 {
		o.AtRevision = max(0, v.revision)
	}
	if v.stale && v.revision <= 0 && v.current == 0 { // a replica that lags would call a revision future
		o.Consistency = kv.Stale
	}
	return o
}

func (v *view) fix(served kv.Served) {
	if v.current != 0 {
		return
	}
	v.current = served.Keyspace.GetRevision()
	if v.version == 0 {
		v.shown = cmp.Or(max(0, v.revision), v.current)
	}
	switch {
	case v.version != 0:
	case v.revision > 0:
		v.version = served.At
	case served.Locked == 0:
		v.version = served.LastVersion
	default:
		v.revision = v.current
	}
}

// read answers a request about some keys. Without any, it only checks the view.
func (c *call) read(keys kv.Span, v *view, req *kvpb.ReadRequest) (resp *kvpb.ReadResponse, err error) {
	var served kv.Served
	if empty(keys) {
		served, err = c.look(c.Context(), max(0, v.revision))
	} else {
		resp, served, err = c.ReadKeyspace(c.prefix, req, c.options(v))
	}
	v.fix(served)
	return resp, err
}

func (c *call) count(keys kv.Span, v *view) (int64, error) {
	resp, err := c.read(keys, v, &kvpb.ReadRequest{Count: &kvpb.Count{Start: keys.Start, End: keys.End}})
	return resp.GetCount(), err
}

// page reads the first keys of a range. resume is where the others begin, nil if there are none.
func (c *call) page(keys kv.Span, v *view, limit int, values bool) (kvs []*mvccpb.KeyValue, resume []byte, err error) {
	req := &kvpb.ReadRequest{}
	if n := len(keys.Start); len(keys.End) == n+1 && keys.End[n] == 0 && bytes.HasPrefix(keys.End, keys.Start) {
		req.Gets = [][]byte{keys.Start}
	} else {
		req.Scan = &kvpb.Scan{Start: keys.Start, End: keys.End, Limit: uint32(limit), LimitBytes: pageBytes, KeysOnly: !values}
	}
	resp, err := c.read(keys, v, req)
	for _, got := range resp.GetGets() {
		if got.Found {
			one := c.keyValue(got.Item)
			one.Key = keys.Start[len(c.prefix):]
			kvs = append(kvs, one)
		}
	}
	for _, item := range resp.GetItems() {
		kvs = append(kvs, c.keyValue(item))
	}
	if len(resp.GetResume()) > 0 {
		resume = resp.Resume
	}
	return kvs, resume, err
}

func (c *call) leases(query *kvpb.LeaseQuery) ([]*kvpb.Lease, kv.Served, error) {
	resp, served, err := c.ReadKeyspace(c.prefix, &kvpb.ReadRequest{Leases: query}, c.options(&view{}))
	return resp.GetLeases(), served, err
}

// stillOpen returns an error if the keyspace of a stream was dropped or is being loaded again.
func (c *call) stillOpen() error {
	info, ok := c.s.opts.Find(c.s.opts.Keyspace)
	if !ok || !bytes.Equal(info.Prefix, c.prefix) || info.Wanted.GetStage() != kvpb.KeyspaceStage_STAGE_OPEN {
		return kv.Refused(kvpb.Reason_REASON_NOT_OPEN, kv.OutcomeNone, "")
	}
	return nil
}

// pageBytes keeps a part of RangeStream below the 4 MiB that gRPC's clients accept by default.
const pageBytes = 3 << 20

func (c *call) keyValue(it *kvpb.Item) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{
		Key: bytes.TrimPrefix(it.Key, c.prefix), Value: it.Value,
		CreateRevision: it.CreateRevision, ModRevision: it.Revision, Version: it.Writes, Lease: it.Lease,
	}
}

// apply applies a transaction in the keyspace. A refusal is an error.
func (c *call) apply(txn *kvpb.Txn) (*kvpb.TxnResult, error) {
	txn.Keyspace = c.s.opts.Keyspace
	written, err := c.Txn(txn, gateway.Write{})
	switch res := written.Result; {
	case err != nil:
		return nil, err
	case res.Status != kvpb.Status_STATUS_OK:
		return nil, kv.Refused(res.Reason, kv.OutcomeNotApplied, res.Detail)
	default:
		return res, nil
	}
}

func isCompacted(err error) bool {
	code := kv.CodeOf(err)
	return code == kv.CodeVersionTooOld || code == kv.CodeCursorExpired
}

// versionAfter returns the version after which the changes after a revision begin.
func (c *call) versionAfter(ctx context.Context, revision int64) (kv.Version, error) {
	ctx, cancel := context.WithTimeout(ctx, kv.RequestTimeoutDefault)
	defer cancel()
	if revision > 0 {
		if served, err := c.look(ctx, revision); !isCompacted(err) {
			return served.At, err
		}
	}
	served, err := c.look(ctx, revision+1) // the changes of the compacted revision itself are kept
	return served.At - 1, err
}

// changes returns the keyspace's changes after a revision. It may run beside the call's goroutine.
func (c *call) changes(ctx context.Context, after int64) iter.Seq[batch] {
	return func(yield func(batch) bool) {
		since, err := c.versionAfter(ctx, after)
		if err != nil {
			yield(batch{err: err})
			return
		}
		keys := kv.Span{Start: c.prefix, End: kv.PrefixEnd(c.prefix)}
		for got, err := range c.WatchUnchecked(ctx, kv.WatchRequest{Spans: []kv.Span{keys}, Since: since, Previous: true}) {
			// Every revision has a change, so the last change tells how far the feed is.
			b := batch{changes: got.Changes, blocked: got.Waiting != "", err: err}
			if n := len(got.Changes); n > 0 {
				if got.Changes[0].Item.Revision > max(after, 1)+1 { // the keyspace has opened anew
					b = batch{err: kv.Refused(kvpb.Reason_REASON_COMPACTED, kv.OutcomeNone, "")}
				} else {
					after = got.Changes[n-1].Item.Revision
				}
			}
			b.through = max(after, 1)
			if !yield(b) {
				return
			}
		}
	}
}

func (c *call) event(change *kvpb.Change) *mvccpb.Event {
	p := c.keyValue(change.Item)
	if change.Deleted {
		return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: p.Key, ModRevision: p.ModRevision}}
	}
	return &mvccpb.Event{Kv: p}
}

// previous returns what a change has replaced; nil if that was compacted, as in etcd.
func (c *call) previous(change *kvpb.Change) (*mvccpb.KeyValue, error) {
	if change.PreviousItem != nil {
		p := c.keyValue(change.PreviousItem)
		p.Key = change.Item.Key[len(c.prefix):]
		return p, nil
	}
	c.Renew()
	defer c.DropRange()
	kvs, _, err := c.page(kv.KeySpan(change.Item.Key), &view{version: kv.Version(change.Item.Version) - 1}, 1, true)
	if len(kvs) > 0 {
		return kvs[0], err
	} else if isCompacted(err) {
		err = nil
	}
	return nil, err
}
