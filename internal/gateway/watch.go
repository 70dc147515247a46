package gateway

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// ErrLeft ends a watch whose client has left. The edge sends no error.
var ErrLeft = errors.New("the client has left")

// Watch returns the changes of some ranges until the client leaves. A token that was revoked ends it.
// Changes count among the responses in memory while the edge writes them, and it must not modify them.
// The edge calls EnterWatch first. When the gateway is draining, the edge stops after the next answer,
// which tells its client where to continue.
func (r *Request) Watch(req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		ctx, cancel := context.WithCancel(r.life)
		defer cancel()
		for w := (countedWatch{r, req}); ; {
			lacks := w.follow(ctx, yield)
			if lacks == 0 {
				return
			}
			// A watch holds no changes while it waits for room. It reads them again.
			r.Renew()
			if err := r.awaitResponse(nil, lacks); err != nil {
				yield(kv.Changes{}, err)
				return
			}
		}
	}
}

func (r *Request) watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		if err := r.mayRead(req.Spans...); err != nil {
			yield(kv.Changes{}, err)
			return
		}
		_, err := r.queue(ctx, work{cost: 1})
		if r.leaveQueue(false); err != nil && ctx.Err() == nil {
			yield(kv.Changes{}, err)
			return
		}
		for got, err := range r.g.opts.Data.Watch(ctx, req) {
			if err == nil {
				err = r.StillAllowed()
			}
			if err != nil {
				yield(kv.Changes{}, err)
				return
			}
			if !yield(got, nil) {
				return
			}
		}
	}
}

// Filter selects changes.
type Filter struct {
	Deletes bool // only deletions
}

// Apply leaves out the changes that the client has not asked for.
func (f Filter) Apply(got kv.Changes) kv.Changes {
	if f.Deletes {
		all := got.Changes
		got.Changes = nil
		for _, c := range all {
			if c.Deleted {
				got.Changes = append(got.Changes, c)
			}
		}
	}
	return got
}

// NextChanges returns the next changes, or none when the wait is over. The edge calls EnterWatch first.
func (r *Request) NextChanges(req kv.WatchRequest, filter Filter, wait time.Duration) (got kv.Changes, err error) {
	ctx, cancel := context.WithTimeout(r.life, wait)
	defer cancel()
	for next, err := range r.watch(ctx, req) {
		if err != nil {
			return got, err
		}
		if got = filter.Apply(next); len(got.Changes) > 0 || got.Waiting != "" || r.g.Draining() {
			break
		}
	}
	if got.Through == 0 {
		return got, &kv.Error{Code: kv.CodeTimeout, Detail: "the watch could not begin in time; see 'quorate problems'"}
	}
	return got, nil
}

// Seen is what a client knows of a key. The zero value says that the key does not exist.
type Seen struct {
	Exists   bool
	Any      bool // with any version, or else with one of Versions
	Versions []uint64
}

// differs reports whether a key is in another state than the client has seen.
func (s *Seen) differs(item *kvpb.Item) bool {
	if !s.Exists {
		return item != nil
	}
	return item == nil || !s.Any && !slices.Contains(s.Versions, item.Version)
}

// awaitKey reads a key after each of its changes, until there is news for the client or the time is
// over.
func (r *Request) awaitKey(key []byte, read Read) (reading kv.Reading, err error) {
	if read.Options.At != 0 {
		return reading, refuse(kv.CodeInvalid, "wait does not go with at: the past does not change")
	}
	before := r.slot
	if err := r.EnterWatch(); err != nil {
		return reading, err
	}
	defer r.leaveWatch(before)
	r.waited = true
	defer r.timeline.Lap(timing.Wait)
	get := func() error {
		r.timeline.Lap(timing.Wait)
		ctx, cancel := context.WithTimeout(r.life, r.timeout)
		defer cancel()
		reading, err = r.get(ctx, key, read.Options)
		r.leaveQueue(err == nil)
		return err
	}
	ctx, cancel := context.WithTimeout(r.life, read.Wait)
	defer cancel()
	req := kv.WatchRequest{Spans: []kv.Span{kv.KeySpan(key)}, KeysOnly: true}
	begun := false
	for got, err := range r.watch(timing.Without(ctx), req) {
		if err != nil {
			return reading, err
		}
		if !begun || len(got.Changes) > 0 {
			if err := get(); err != nil || read.Seen.differs(reading.Item) {
				return reading, err
			}
		}
		if begun = true; r.g.Draining() {
			return reading, nil
		}
	}
	return reading, get()
}
