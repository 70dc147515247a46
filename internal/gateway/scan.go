package gateway

import (
	"bytes"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

const (
	// pageBytesLeast is the least that a page of a scan may use. Every request may have it,
	// because their number is limited.
	pageBytesLeast = 32 << 10
	// pageShare is the part of what is free that one page may take: the more scans
	// run at once, the shorter their pages are.
	pageShare = 8
	// streamPageBytes is the size of a page of a stream. It is small: the first item leaves soon, and
	// little is held.
	streamPageBytes = 1 << 20
)

// Scan reads one page of at most limit bytes, in the client's turn. The page is shorter while the node
// or the client holds many answers. It counts among them until DropAnswer or the end of the request.
func (r *Request) Scan(req kv.ScanRequest, limit int64) (kv.Page, error) {
	r.reach(req.Start)
	allowed, err := r.awaitPage(r.ctx, limit)
	if err != nil {
		return kv.Page{}, err
	}
	held, used := r.answers, int64(0)
	defer func() { r.settlePace(allowed, used) }()
	req.LimitBytes = int(r.takePage(firstKey(req), allowed))
	// A large first item exceeds the limit. If that has happened before, it needs room before it is read.
	if known := r.g.largePages.size(req.Start); known > r.answers-held && r.mayRead(kv.Span{Start: req.Start, End: req.End}) == nil {
		if err := r.settlePage(held, known); err != nil {
			return kv.Page{}, err
		}
	}
	page, err := r.scan(req, false)
	if err != nil {
		return page, err
	}
	used = bytesOf(&page)
	r.g.largePages.note(req.Start, excess(used, int64(req.LimitBytes)))
	return page, r.settlePage(held, used)
}

// OpenStream has the request count as a stream of pages.
func (r *Request) OpenStream() error {
	if !r.EnterStream() {
		return refuse(kv.CodeOverloaded, "too many streams at this node")
	}
	return nil
}

// StreamPage reads a page of a stream or of a watch's initial state, once there is room for it. It counts
// among the responses in memory until the next page, or DropAnswer. The first one has the request's
// deadline, and each further one as long again. A token that was revoked ends the stream, as does Drain.
func (r *Request) StreamPage(req kv.ScanRequest, first bool) (kv.Page, error) {
	if r.g.Draining() {
		return kv.Page{}, &kv.Error{Code: kv.CodeDraining, Detail: "the node is going out of service; go on at another"}
	}
	if first && r.stream.HalfFull() && r.g.opts.Queue.Unavailable(r.g.shardOf(firstKey(req))) {
		return kv.Page{}, refuse(kv.CodeOverloaded, "too many streams wait for an unavailable shard; see 'quorate problems'")
	}
	if r.DropAnswer(); !first {
		r.Renew()
	}
	allowed, err := r.awaitPage(r.ctx, streamPageBytes)
	if err != nil {
		return kv.Page{}, err
	}
	req.LimitBytes = int(allowed)
	used := int64(0)
	defer func() { r.settlePace(allowed, used) }()
	for size := max(allowed, r.g.largePages.size(req.Start)); ; size = used {
		// A large item can make a page larger than was asked for.
		if err := r.awaitResponse(firstKey(req), size); err != nil {
			return kv.Page{}, err
		}
		page, err := r.scan(req, !first)
		r.leaveQueue(err == nil)
		if used = bytesOf(&page); err == nil {
			r.g.largePages.note(req.Start, excess(used, allowed))
		}
		if r.resize(used) {
			return page, err
		}
	}
}

// scan reads a page if the caller may. late says that the token may have been revoked since Admit.
func (r *Request) scan(req kv.ScanRequest, late bool) (kv.Page, error) {
	if err := r.mayRead(kv.Span{Start: req.Start, End: req.End}); err != nil {
		return kv.Page{}, err
	}
	if late {
		if err := r.StillAllowed(); err != nil {
			return kv.Page{}, err
		}
	}
	if !r.g.Open() && len(req.End) > 0 && bytes.Compare(req.Start, req.End) >= 0 {
		return kv.Page{}, nil // allowed, as it has no keys
	}
	call, err := r.queue(r.ctx, work{key: req.Start, cost: admission.CostScan})
	if err != nil {
		return kv.Page{}, err
	}
	defer call.End()
	return r.g.opts.Data.Scan(call, req)
}

// firstKey returns the least key that a scan may read.
func firstKey(req kv.ScanRequest) []byte {
	if len(req.Start) == 0 {
		return []byte{0}
	}
	return req.Start
}

// takePage returns how many bytes a page may have, at most want, and counts them.
func (h *held) takePage(key []byte, want int64) int64 {
	free := h.shares.answers.Free()
	h.pacedByShard = true
	if q := h.g.opts.Queue; q.HoldsBytes() {
		if ofShard, waiting := q.BytesFree(h.g.shardOf(key)); waiting {
			free = min(free, ofShard)
		}
	}
	n := min(want, free/pageShare)
	if n < pageBytesLeast || !h.resize(h.answers+n) {
		h.g.outboxes.makeRoom(h.responseRoom(), want)
		return min(want, pageBytesLeast)
	}
	return n
}

// settlePage counts the real size of a page instead of what takePage counted. It is usually less,
// or much more if the first item is large. held is what was held before.
func (h *held) settlePage(held, used int64) error {
	if more := held + used - h.answers; more > 0 {
		return h.HoldAnswer(more)
	}
	h.resize(held + used)
	return nil
}

// excess returns the size of a page if it is far above its limit, otherwise 0.
func excess(size, limit int64) int64 {
	if size > 2*limit {
		return size
	}
	return 0
}

// bytesOf returns about how many bytes a page has in a response.
func bytesOf(p *kv.Page) int64 {
	n := int64(0)
	for _, it := range p.Items {
		n += int64(len(it.Key) + len(it.Value) + 64)
	}
	for _, prefix := range p.CommonPrefixes {
		n += int64(len(prefix) + 64)
	}
	return n
}
