package router

import (
	"bytes"
	"cmp"
	"context"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Scan reads one page of a range, in order over all shards. The page is one consistent state: the
// present one, or kv.Snapshot if the range is written all the time. A common prefix is reported once,
// even if its keys lie in several shards. If More, the next page is the same request with Start
// (reverse: End) replaced by Resume. It may be empty. Errors are those of Get.
func (r *Router) Scan(ctx context.Context, req kv.ScanRequest) (kv.Page, error) {
	if err := checkScan(req); err != nil {
		return kv.Page{}, err
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	var page kv.Page
	whole, err := req.Read.InOneView(ctx, func(opts kv.ReadOptions) (err error) {
		one := req
		one.Read = opts
		page, err = r.scanPage(ctx, one)
		return err
	})
	if err == nil && !whole {
		page, err = r.scanSnapshot(ctx, req, &page)
	}
	if err != nil {
		return kv.Page{}, err
	}
	return page, nil
}

func (r *Router) scanPage(ctx context.Context, req kv.ScanRequest) (kv.Page, error) {
	w := newWalk(req)
	ahead := r.readAhead(ctx, w)
	defer ahead.close()
	for !w.done {
		if p := ahead.take(w); p != nil {
			if err := r.takeShard(w, p.d, p.resp, p.served); err == nil {
				continue
			} else if kv.CodeOf(err) != kv.CodeWrongShard {
				return kv.Page{}, err
			}
		}
		if err := r.scanShard(ctx, w); err != nil {
			return kv.Page{}, err
		}
	}
	return w.page, nil
}

// scanSnapshot reads a page again at a cut through its shards.
func (r *Router) scanSnapshot(ctx context.Context, req kv.ScanRequest, torn *kv.Page) (page kv.Page, err error) {
	if torn.More && req.Reverse {
		req.Start = torn.Resume
	} else if torn.More {
		req.End = torn.Resume
	}
	if req.Read.At, err = r.Cut(ctx, kv.Span{Start: req.Start, End: req.End}); err != nil {
		return page, err
	}
	if page, err = r.scanPage(ctx, req); err != nil {
		return page, err
	}
	if !page.More {
		page.More, page.Resume = torn.More, torn.Resume
	}
	for i := range page.Served {
		page.Served[i].Consistency = kv.Snapshot
	}
	return page, nil
}

func checkScan(req kv.ScanRequest) error {
	switch {
	case req.Limit < 0 || req.Limit > kv.ScanItemsMax:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "a limit of %d; want 1 to %d", req.Limit, kv.ScanItemsMax)
	case req.LimitBytes < 0 || req.LimitBytes > kv.ScanBytesMax:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "a limit of %d bytes; want 1 to %d", req.LimitBytes, kv.ScanBytesMax)
	case req.PrefixLen < 0 || req.PrefixLen > kv.KeyBytesMax:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "a prefix of %d bytes; want 0 to %d", req.PrefixLen, kv.KeyBytesMax)
	}
	return checkRead(req.Read)
}

// scanShard reads the next shard's part of the page.
func (r *Router) scanShard(ctx context.Context, w *walk) error {
	a := attempts{r: r, op: OpRead}
	for {
		d, err := r.nextShard(w)
		if err == nil {
			var resp *kvpb.ReadResponse
			var served kv.Served
			resp, served, err = r.readOnce(ctx, &a, d, &kvpb.ReadRequest{Scan: w.ask()}, w.req.Read)
			if err == nil {
				err = r.takeShard(w, d, resp, served)
			}
			if err == nil {
				return nil
			}
			if kv.CodeOf(err) == kv.CodeWrongShard && resp != nil {
				r.learn(resp.Descriptor_, resp.Sibling, served.Node)
				r.askBeyond(ctx, &a, d, resp.Descriptor_)
			}
		}
		if err := a.again(ctx, err); err != nil {
			return err
		}
	}
}

// takeShard adds a shard's answer to the page and to its view.
func (r *Router) takeShard(w *walk, d *kvpb.ShardDescriptor, resp *kvpb.ReadResponse, served kv.Served) error {
	lo, hi := w.lo, w.hi
	if err := w.take(d, resp, served); err != nil {
		return err
	}
	r.note(w.req.Read.View, &kvpb.ReadRequest{Scan: w.covered(lo, hi)}, resp.View)
	return nil
}

// askBeyond learns which shard owns the keys above a shard that ends earlier than the map
// showed. Only the refusal of a get says that, not the refusal of a scan.
func (r *Router) askBeyond(ctx context.Context, a *attempts, asked, owned *kvpb.ShardDescriptor) {
	if end := owned.GetEnd(); len(end) > 0 && (len(asked.End) == 0 || bytes.Compare(end, asked.End) < 0) {
		// The scan continues by the map, so an error does not matter.
		_, _, _ = r.readLinearizable(ctx, a, asked, &kvpb.ReadRequest{Gets: [][]byte{end}}, kv.ReadOptions{})
	}
}

// nextShard returns the shard in which the rest of the range begins: the shard of its first
// key, or in reverse the shard of the keys just below its end.
func (r *Router) nextShard(w *walk) (*kvpb.ShardDescriptor, error) {
	if !w.req.Reverse {
		return r.locate(w.lo, kv.OutcomeNone)
	}
	if all := r.shards.Overlapping(w.lo, w.hi); len(all) > 0 {
		if d := all[len(all)-1]; reaches(d, w.hi) {
			return d, nil
		}
	}
	return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "this node does not know yet which shard owns the end of the range")
}

// reaches reports whether a descriptor's range holds the keys just below end (empty = no
// bound).
func reaches(d *kvpb.ShardDescriptor, end []byte) bool {
	if len(end) == 0 {
		return len(d.End) == 0
	}
	return bytes.Compare(d.Start, end) < 0 && (len(d.End) == 0 || bytes.Compare(end, d.End) <= 0)
}

// walk is the state of one call of Scan. [lo, hi) is the range still to be read. It shrinks
// from its lower end, or in reverse from its upper end (invariant 7).
type walk struct {
	req        kv.ScanRequest
	lo, hi     []byte // an empty hi means no bound
	itemsLeft  int
	bytesLeft  int
	lastPrefix []byte // the latest common prefix; nil before the first
	page       kv.Page
	done       bool
}

func newWalk(req kv.ScanRequest) *walk {
	w := &walk{req: req, lo: req.Start, hi: req.End, itemsLeft: req.Limit, bytesLeft: req.LimitBytes}
	w.itemsLeft = cmp.Or(w.itemsLeft, kv.ScanItemsDefault)
	w.bytesLeft = cmp.Or(w.bytesLeft, kv.ScanBytesMax)
	w.done = w.emptied()
	return w
}

// covered returns the range that was read since the rest was [lo, hi). At the end of all keys, advance
// does not move.
func (w *walk) covered(lo, hi []byte) *kvpb.Scan {
	if w.req.Reverse {
		if !bytes.Equal(w.hi, hi) && bytes.Compare(w.hi, lo) > 0 {
			lo = w.hi
		}
	} else if !bytes.Equal(w.lo, lo) && (len(hi) == 0 || bytes.Compare(w.lo, hi) < 0) {
		hi = w.lo
	}
	return &kvpb.Scan{Start: lo, End: hi}
}

// emptied reports whether [lo, hi) is empty. An empty hi means no bound, so a walk that has
// reached the end of all keys sets done instead.
func (w *walk) emptied() bool { return len(w.hi) > 0 && bytes.Compare(w.lo, w.hi) >= 0 }

// ask returns the request to the next shard, which clips it to its range.
func (w *walk) ask() *kvpb.Scan {
	return &kvpb.Scan{
		Start:      w.lo,
		End:        w.hi,
		Reverse:    w.req.Reverse,
		Limit:      uint32(w.itemsLeft),
		LimitBytes: uint32(w.bytesLeft),
		KeysOnly:   w.req.KeysOnly,
		Delimiter:  w.req.Delimiter,
		PrefixLen:  uint32(w.req.PrefixLen),
	}
}

// take adds a shard's answer to the page and advances. If the shard does not own the key where
// the rest begins, take adds nothing and returns kv.CodeWrongShard.
func (w *walk) take(asked *kvpb.ShardDescriptor, resp *kvpb.ReadResponse, served kv.Served) error {
	d := resp.Descriptor_
	if d == nil {
		d = asked
	}
	if w.req.Reverse && !reaches(d, w.hi) || !w.req.Reverse && !owns(d, w.lo) {
		return statusError(OpRead, served.Shard, kvpb.Status_STATUS_WRONG_SHARD, "")
	}
	size := 0
	for _, item := range resp.Items {
		size += len(item.Key) + len(item.Value)
	}
	for _, prefix := range resp.CommonPrefixes {
		size += len(prefix)
	}
	if size > w.bytesLeft && len(w.page.Items)+len(w.page.CommonPrefixes) > 0 {
		// A shard returns at least one item, however large. This one begins the next page.
		w.stop()
		return nil
	}
	w.page.Items = append(w.page.Items, resp.Items...)
	w.page.CommonPrefixes = append(w.page.CommonPrefixes, resp.CommonPrefixes...)
	w.page.Served = append(w.page.Served, served)
	if n := len(resp.CommonPrefixes); n > 0 {
		w.lastPrefix = resp.CommonPrefixes[n-1]
	}
	w.itemsLeft -= len(resp.Items) + len(resp.CommonPrefixes)
	w.bytesLeft -= size
	if err := w.advance(d, resp.Resume); err != nil {
		return err
	}
	if !w.done && (w.itemsLeft <= 0 || w.bytesLeft <= 0) {
		w.stop()
	}
	return nil
}

// stop ends the page before the end of the range.
func (w *walk) stop() {
	w.done, w.page.More = true, true
	w.page.Resume = w.lo
	if w.req.Reverse {
		w.page.Resume = w.hi
	}
}

// advance moves past the answered range: to resume, or to the end of the shard d if resume is
// empty.
func (w *walk) advance(d *kvpb.ShardDescriptor, resume []byte) error {
	if w.req.Reverse {
		return w.advanceDown(d, resume)
	}
	next := resume
	if len(next) == 0 {
		if next = d.End; len(next) == 0 {
			w.done = true
			return nil
		}
	}
	if w.lastPrefix != nil && bytes.HasPrefix(next, w.lastPrefix) {
		// The next shard may hold more keys with the prefix that was just reported.
		if next = kv.PrefixEnd(w.lastPrefix); next == nil {
			w.done = true
			return nil
		}
	}
	if bytes.Compare(next, w.lo) <= 0 {
		return errStuck(d)
	}
	w.lo = next
	w.done = w.emptied()
	return nil
}

func (w *walk) advanceDown(d *kvpb.ShardDescriptor, resume []byte) error {
	next := resume
	if len(next) == 0 {
		if next = d.Start; len(next) == 0 {
			w.done = true
			return nil
		}
	}
	if w.lastPrefix != nil && bytes.HasPrefix(next, w.lastPrefix) {
		next = w.lastPrefix
	}
	if len(w.hi) > 0 && bytes.Compare(next, w.hi) >= 0 {
		return errStuck(d)
	}
	w.hi = next
	w.done = w.emptied()
	return nil
}

// errStuck returns the error for an answer that does not advance the scan, which would never
// end.
func errStuck(d *kvpb.ShardDescriptor) error {
	return kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "shard %d answered a scan without advancing", d.Shard)
}
