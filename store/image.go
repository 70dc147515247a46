package store

import (
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

// Image is a replica's state at one applied index. It has the methods of
// raftnode.Image.
type Image interface {
	// Applied returns the image's position in the log.
	Applied() kv.Applied
	// WriteTo writes what Replica.Stage reads. It may be called once.
	WriteTo(w io.Writer) (int64, error)
	// Close releases the image. Closing again is no error.
	Close() error
}

// image implements Image by a snapshot of the engine.
type image struct {
	db *DB
	of *Replica
	st *state

	used atomic.Bool
	mu   sync.RWMutex
	snap engine.Snapshot // guarded by mu; nil once closed
}

// Image returns a view of the whole state for a snapshot, without copying it. The view keeps
// its data on disk until it is closed; closing the DB closes it, too.
func (r *Replica) Image() (Image, error) {
	im, err := r.image()
	if err != nil {
		return nil, err
	}
	return im, nil
}

func (r *Replica) image() (*image, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed != nil {
		return nil, asError(kv.OutcomeNone, "image", r.failed)
	}
	if err := r.db.enter(); err != nil {
		return nil, asError(kv.OutcomeNone, "image", err)
	}
	defer r.db.leave()
	im := &image{db: r.db, of: r, st: r.current.Load(), snap: r.db.eng.NewSnapshot()}
	r.db.images.add(im)
	return im, nil
}

func (im *image) Applied() kv.Applied { return im.st.applied }

func (im *image) WriteTo(w io.Writer) (int64, error) {
	var position []byte
	if rest, ok := w.(*staging.Continuation); ok {
		position = rest.Position // a transfer may take several attempts
	} else if im.used.Swap(true) {
		return 0, errors.New("store: the image was written already")
	}
	f := newFrameWriter(w)
	err := im.read(func() error { return writeImage(f, yielding(im.snap, im.db.pacer), im.st, position) })
	return f.written, err
}

// read calls a function that reads the image's snapshot.
func (im *image) read(do func() error) error {
	if err := im.db.enter(); err != nil {
		return err
	}
	defer im.db.leave()
	im.mu.RLock()
	defer im.mu.RUnlock()
	if im.snap == nil {
		return errors.New("store: the image is closed")
	}
	err := do()
	if im.of != nil {
		im.of.noteDamage(err)
	}
	return err
}

// writeImage writes a replica as if it had one space and one home. If position is in this
// image, it writes only the records after it.
func writeImage(f *frameWriter, src iterSource, st *state, position []byte) error {
	if err := f.write([]byte(imageMagic)); err != nil {
		return err
	}
	header := appendState(nil, st, false)
	if err := f.frame(frameHeader, header); err != nil {
		return err
	}
	after := keyAt(position, header)
	if after != nil {
		if err := f.frame(frameResume, position); err != nil {
			return err
		}
	}
	var block []byte
	records := uint64(0)
	flush := func() error {
		if len(block) == 0 {
			return nil
		}
		err := f.frame(frameBlock, block)
		block = block[:0]
		return err
	}
	err := walkAfter(src, &st.layout, after, func(local, value []byte) error {
		records++
		block = binary.AppendUvarint(block, uint64(len(local)))
		block = append(block, local...)
		block = binary.AppendUvarint(block, uint64(len(value)))
		block = append(block, value...)
		if len(block) < blockBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	if err := flush(); err != nil {
		return err
	}
	end := binary.BigEndian.AppendUint64(nil, records)
	if err := f.frame(frameEnd, f.sum.Sum(end)); err != nil {
		return err
	}
	return f.w.Flush()
}

func (im *image) Close() error {
	if im.db.enter() != nil {
		return nil // the DB has closed it
	}
	defer im.db.leave()
	im.db.images.remove(im)
	return im.release()
}

func (im *image) release() error {
	im.mu.Lock()
	defer im.mu.Unlock()
	if im.snap == nil {
		return nil
	}
	snap := im.snap
	im.snap = nil
	return snap.Close()
}

// openImages are the images of a DB that have not been closed.
type openImages struct {
	mu  sync.Mutex
	all map[*image]struct{} // guarded by mu
}

func (o *openImages) add(im *image) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.all == nil {
		o.all = map[*image]struct{}{}
	}
	o.all[im] = struct{}{}
}

func (o *openImages) remove(im *image) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.all, im)
}

// list returns the images.
func (o *openImages) list() []*image {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.all))
}

// has reports whether an image is still open.
func (o *openImages) has(im *image) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, open := o.all[im]
	return open
}

// touch reports whether an image may have keys in [start, end).
func (o *openImages) touch(start, end []byte) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for im := range o.all {
		if im.st.touches(start, end) {
			return true
		}
	}
	return false
}

// closeAll closes the remaining images.
func (o *openImages) closeAll() error {
	o.mu.Lock()
	all := o.all
	o.all = nil
	o.mu.Unlock()
	var errs []error
	for im := range all {
		errs = append(errs, im.release())
	}
	return errors.Join(errs...)
}
