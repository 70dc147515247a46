package store

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// imageRequest asks for an image right after the first entry that is stamped with a time or a later one.
type imageRequest struct {
	ms    int64
	image chan *image // one slot; receives nil if there can be none
}

// DigestAt waits for the next entry that is stamped with the time ms or a later one. It returns the
// index of that entry and the digest of the state right after it. So replicas that are asked before
// that time return digests of the same index, while they keep applying entries. It calls pace with
// the size of each record, and stops at its first error. A later call supersedes one that waits.
func (r *Replica) DigestAt(ctx context.Context, ms int64, pace func(bytes int) error) (index uint64, sum []byte, err error) {
	p := &imageRequest{ms: ms, image: make(chan *image, 1)}
	if earlier := r.pin.Swap(p); earlier != nil {
		earlier.image <- nil
	}
	var im *image
	select {
	case im = <-p.image:
	case <-ctx.Done():
		if r.pin.CompareAndSwap(p, nil) {
			return 0, nil, ctx.Err()
		}
		im = <-p.image
	}
	if im == nil {
		return 0, nil, errors.New("store: the replica has not applied the entry to compare at")
	}
	err = im.read(func() error {
		sum, err = digestOf(im.snap, im.st, pace)
		return err
	})
	return im.st.applied.Index, sum, closeWith(im, err)
}

// applyPinned is apply, and takes the image that a pin asks for.
func (r *Replica) applyPinned(entries []kv.Entry) ([]kv.EntryResult, []ShapeEvent, error) {
	p, at := r.pin.Load(), -1
	if p != nil {
		at = slices.IndexFunc(entries, func(e kv.Entry) bool { return e.Stamp.NowMs >= p.ms })
	}
	if at < 0 || !r.pin.CompareAndSwap(p, nil) {
		return r.apply(entries)
	}
	results, events, err := r.apply(entries[:at+1])
	if err != nil {
		p.image <- nil
		return nil, events, err
	}
	im, _ := r.image() // nil after an error
	p.image <- im
	rest, more, err := r.apply(entries[at+1:])
	if err != nil {
		results = nil
	}
	return append(results, rest...), append(events, more...), err
}
