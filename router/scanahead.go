package router

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// aheadAfter is how long a page takes before the next shards are read too. Near shards respond sooner.
	aheadAfter = 5 * time.Millisecond
	// aheadShards is how many shards are read ahead. Together they return at most the bytes of one page.
	aheadShards = 4
	// aheadPause is how many slow pages do not read ahead after one that did so in vain.
	aheadPause = 16
)

// readAhead reads the later shards of a page while the first has not responded, so that distant shards
// cost one round trip together. Its answers are checked by the page's view like any others.
type readAhead struct {
	r       *Router
	timer   *time.Timer
	cancel  context.CancelFunc
	running sync.WaitGroup
	parts   []*aheadPart
	began   bool // to read; set before running is done
	used    bool
}

// aheadPart is the read of one shard.
type aheadPart struct {
	d      *kvpb.ShardDescriptor
	scan   *kvpb.Scan
	done   chan struct{} // closed when resp and served are set
	resp   *kvpb.ReadResponse
	served kv.Served
}

// readAhead prepares to read ahead for a walk that has not begun. It returns nil if the range lies in
// one shard, or if prefixes are folded: then each shard's request depends on the answer before. It does
// the same while the node is short of CPU time, when all shards seem distant.
func (r *Router) readAhead(ctx context.Context, w *walk) *readAhead {
	if w.done || len(w.req.Delimiter) > 0 || r.delay() > aheadAfter {
		return nil
	}
	shards := r.shards.Overlapping(w.lo, w.hi)
	if len(shards) < 2 {
		return nil
	}
	h := &readAhead{r: r}
	for i := 1; i < min(len(shards), 1+aheadShards); i++ {
		p := &aheadPart{d: shards[i], scan: w.ask(), done: make(chan struct{})}
		if w.req.Reverse {
			p.d = shards[len(shards)-1-i]
			p.scan.End = p.d.End
		} else {
			p.scan.Start = p.d.Start
		}
		p.scan.LimitBytes = max(p.scan.LimitBytes/aheadShards, 1)
		h.parts = append(h.parts, p)
	}
	ctx, h.cancel = context.WithCancel(ctx)
	opts := w.req.Read
	h.running.Add(1)
	h.timer = time.AfterFunc(aheadAfter, func() {
		defer h.running.Done()
		h.read(ctx, opts)
	})
	return h
}

// read makes one attempt at each part. The walk reads a part without an answer by itself.
func (h *readAhead) read(ctx context.Context, opts kv.ReadOptions) {
	paused := h.r.leaders.aheadPaused.Load() > 0
	if paused {
		h.r.leaders.aheadPaused.Add(-1)
	}
	for _, p := range h.parts {
		if paused {
			close(p.done)
			continue
		}
		h.running.Go(func() {
			defer close(p.done)
			a := attempts{r: h.r, op: OpRead}
			resp, served, err := h.r.readOnce(ctx, &a, p.d, &kvpb.ReadRequest{Scan: p.scan}, opts)
			if err == nil {
				p.resp, p.served = resp, served
			}
		})
	}
	h.began = !paused && len(h.parts) > 0
}

// take returns the part that continues the walk, cut to the items that the page has room for. It
// returns nil if there is none.
func (h *readAhead) take(w *walk) *aheadPart {
	if h == nil {
		return nil
	}
	i := slices.IndexFunc(h.parts, func(p *aheadPart) bool {
		return bytes.Equal(p.scan.Start, w.lo) && bytes.Equal(p.scan.End, w.hi)
	})
	if i < 0 {
		return nil
	}
	if h.timer.Stop() { // the shards so far were quick, but this one may not be
		h.parts = h.parts[i+1:]
		h.timer.Reset(aheadAfter)
		return nil
	}
	p := h.parts[i]
	<-p.done
	if p.resp == nil {
		return nil
	}
	h.used = true
	if n := w.itemsLeft; len(p.resp.Items) > n {
		p.resp.Resume = p.resp.Items[n].Key
		if w.req.Reverse {
			p.resp.Resume = p.resp.Items[n-1].Key
		}
		p.resp.Items = p.resp.Items[:n]
	}
	return p
}

// close ends the reads that the page did not need.
func (h *readAhead) close() {
	if h == nil {
		return
	}
	if h.timer.Stop() {
		h.running.Done()
	}
	h.cancel()
	h.running.Wait()
	if h.began && !h.used {
		h.r.leaders.aheadPaused.Store(aheadPause)
	}
}
