package etcdapi

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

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

// stillOpen returns an error if the keyspace of a stream was dropped or is being loaded again.
func (c *call) stillOpen() error {
	info, ok := c.s.opts.Find(c.s.opts.Keyspace)
	if !ok || !bytes.Equal(info.Prefix, c.prefix) || info.Wanted.GetStage() != kvpb.KeyspaceStage_STAGE_OPEN {
		return kv.Refused(kvpb.Reason_REASON_NOT_OPEN, kv.OutcomeNone, "")
	}
	return nil
}

// readStatus reads the keyspace's status, and the version of opts.AtRevision.
func (s *Server) readStatus(ctx context.Context, prefix []byte, opts kv.ReadOptions) (kv.Served, error) {
	opts.Keyspace = s.opts.Keyspace
	_, served, err := s.opts.Gateway.ReadUnchecked(ctx, prefix, &kvpb.ReadRequest{}, opts)
	return served, err
}

// knownState returns the keyspace's status as far as this node knows it. It needs no leader.
func (c *call) knownState() (*kvpb.KeyspaceStatus, error) {
	served, err := c.s.readStatus(c.Context(), c.prefix, kv.ReadOptions{Consistency: kv.Stale})
	if err != nil {
		return nil, err
	}
	now := served.Keyspace
	now.Revision = max(now.Revision, c.s.shown.revision.Load())
	now.CompactedRevision = max(now.CompactedRevision, c.s.shown.compacted.Load())
	return now, nil
}

// latestState returns the keyspace's present status and its leader, or else knownState and no leader.
func (c *call) latestState() (*kvpb.KeyspaceStatus, kv.NodeID, error) {
	if led := &c.s.leader.calls; led.holds() {
		ctx, cancel := led.bound(c.Context())
		defer cancel()
		if served, err := c.s.readStatus(ctx, c.prefix, kv.ReadOptions{}); err == nil || kv.ReasonOf(err) != 0 {
			return served.Keyspace, served.Node, err
		}
		c.Renew()
	}
	now, err := c.knownState()
	return now, 0, err
}

// view is the state that a range reads. Its first read fixes it for the others.
type view struct {
	version  kv.Version // 0 = by revision
	revision int64      // 0 = the present
	stale    bool
	current  int64 // the keyspace's revision at the first read
}

func (c *call) options(v *view) kv.ReadOptions {
	o := kv.ReadOptions{Keyspace: c.s.opts.Keyspace, At: v.version}
	if v.version == 0 {
		o.AtRevision = max(0, v.revision)
	}
	if v.stale || v.version != 0 { // a version reads the same at every replica that has it
		o.Consistency = kv.Stale
	}
	return o
}

func (v *view) pinRevision(served kv.Served) {
	if v.current != 0 {
		return
	}
	v.current = served.Keyspace.GetRevision()
	switch {
	case v.version != 0:
	case v.revision > 0:
		v.version = served.At
	default:
		v.version = served.LastVersion
	}
}

// read answers a request in a view. With a nil request, it only checks the view.
func (c *call) read(v *view, req *kvpb.ReadRequest) (resp *kvpb.ReadResponse, err error) {
	opts := c.options(v)
	if v.stale && opts.AtRevision > 0 && !c.s.leader.calls.holds() { // no leader can say that it exists by now
		if now, err := c.knownState(); err == nil && opts.AtRevision > now.Revision {
			return nil, rpctypes.ErrGRPCFutureRev
		}
	}
	served, err := c.s.shown.readNotBehind(opts, func(opts kv.ReadOptions) (served kv.Served, err error) {
		if req == nil {
			return c.s.readStatus(c.Context(), c.prefix, opts)
		}
		resp, served, err = c.ReadKeyspace(c.prefix, req, opts)
		return served, err
	})
	if err == nil {
		v.pinRevision(served)
	}
	return resp, err
}

// pageBytes keeps a part of RangeStream below the 4 MiB that gRPC's clients accept by default.
const pageBytes = 3 << 20

// paging says what to read of a range.
type paging struct {
	limit                  int64 // 0 = no keys
	values, count, reverse bool
}

// page is the first keys of a range.
type page struct {
	kvs   []*mvccpb.KeyValue
	rest  kv.Span
	more  bool  // rest may have keys
	count int64 // of the whole range, if that was asked for
}

func (c *call) page(keys kv.Span, v *view, p paging) (out page, err error) {
	req := &kvpb.ReadRequest{}
	switch n := len(keys.Start); {
	case empty(keys):
		req = nil
	case n <= kv.KeyBytesMax && len(keys.End) == n+1 && keys.End[n] == 0 && bytes.HasPrefix(keys.End, keys.Start):
		req.Gets = [][]byte{keys.Start}
	default:
		if p.limit > 0 {
			limit := uint32(min(p.limit, kv.ScanItemsMax))
			req.Scan = &kvpb.Scan{Start: keys.Start, End: keys.End, Limit: limit, LimitBytes: pageBytes, KeysOnly: !p.values, Reverse: p.reverse}
		}
		if p.count {
			req.Count = &kvpb.Count{Start: keys.Start, End: keys.End}
		}
	}
	resp, err := c.read(v, req)
	if err != nil || resp == nil {
		return out, err
	}
	if len(resp.Gets) > 0 && resp.Gets[0].Found {
		resp.Items, resp.Count = []*kvpb.Item{resp.Gets[0].Item}, 1
	}
	out = page{kvs: c.keyValues(resp.Items), rest: kv.Span{Start: resp.Resume, End: keys.End}, more: len(resp.Resume) > 0, count: resp.Count}
	if p.reverse {
		out.rest = kv.Span{Start: keys.Start, End: resp.Resume}
	}
	return out, nil
}

func (c *call) leases(query *kvpb.LeaseQuery) ([]*kvpb.Lease, kv.Served, error) {
	resp, served, err := c.ReadKeyspace(c.prefix, &kvpb.ReadRequest{Leases: query}, c.options(&view{}))
	return resp.GetLeases(), served, err
}

func (c *call) keyValues(items []*kvpb.Item) []*mvccpb.KeyValue {
	slab, out := make([]mvccpb.KeyValue, len(items)), make([]*mvccpb.KeyValue, len(items))
	for i, it := range items {
		p := &slab[i]
		p.Key, p.Value, p.Lease = bytes.TrimPrefix(it.Key, c.prefix), it.Value, it.Lease
		p.CreateRevision, p.ModRevision, p.Version = it.CreateRevision, it.Revision, it.Writes
		out[i] = p
	}
	return out
}

func (c *call) keyValue(it *kvpb.Item) *mvccpb.KeyValue { return c.keyValues([]*kvpb.Item{it})[0] }

// apply applies a transaction in the keyspace. A refusal is an error.
func (c *call) apply(txn *kvpb.Txn) (*kvpb.TxnResult, error) {
	txn.Keyspace = c.s.opts.Keyspace
	var written kv.Written
	err := gateway.Patiently(c.Context(), func() (err error) {
		written, err = c.Txn(txn, gateway.Write{})
		return err
	})
	switch res := written.Result; {
	case err != nil:
		if isFailure(err) {
			c.s.metrics.proposalsFailed.Inc()
		}
		return nil, err
	case res.Status != kvpb.Status_STATUS_OK:
		return nil, kv.Refused(res.Reason, kv.OutcomeNotApplied, res.Detail)
	default:
		return res, nil
	}
}
