package raftnode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// snapshots stores nothing: a replica's snapshot is its
// state at the last flushed applied record (R9), and a follower is sent the state of the
// moment, or the one with which its transfer began.
type snapshots struct {
	r *Replica

	mu      sync.Mutex
	flushed kv.Applied            // the newest applied record that is on disk
	streams map[*imageStream]bool // false once the log was truncated without regard to it
	kept    keptImage

	wanted   atomic.Uint64 // the index of the image that the leader has asked to keep; 0 = none
	throttle throttle
}

// errSending is returned by Replica.Snapshot while a snapshot is sent.
var errSending = errors.New("a snapshot is being sent to a follower, which needs the log that follows it")

// Flushed returns the newest applied record that is on disk.
func (s *snapshots) Flushed() kv.Applied {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flushed
}

// OpenImage returns the state for a follower.
func (s *snapshots) OpenImage() (kv.Applied, io.ReadCloser, error) {
	open := s.openCurrent
	if large := s.r.host.opts.Scale.Resume.Large; large != nil && s.r.record.Kind == Durable && large(s.r.id.Shard) {
		open = s.openLarge
	}
	stream, err := open()
	if err != nil {
		return kv.Applied{}, nil, err
	}
	return stream.image.applied, stream, nil
}

func (s *snapshots) openCurrent() (*imageStream, error) {
	image, err := s.r.machine.Image()
	if err != nil {
		return nil, fmt.Errorf("replica %s: image: %w", s.r.id, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.streamLocked(share(image)), nil
}

// sharedImage is an image that is closed when its last user releases it.
type sharedImage struct {
	Image
	applied kv.Applied
	users   atomic.Int32
}

func share(image Image) *sharedImage { return &sharedImage{Image: image, applied: image.Applied()} }

func (im *sharedImage) release() {
	if im.users.Add(-1) == 0 {
		_ = im.Close() // nothing depends on it
	}
}

// imageStream reads an image, which writes itself. It keeps the log after the image from being truncated
// until it is closed. One goroutine uses it.
type imageStream struct {
	s        *snapshots
	image    *sharedImage
	again    bool   // the image was kept, so a follower may have a part of it
	position []byte // where to begin; set before the first Read

	pipe   *io.PipeReader // nil before the first Read
	ended  chan struct{}
	closed bool
}

func (s *snapshots) streamLocked(im *sharedImage) *imageStream {
	im.users.Add(1)
	s.r.host.logs.transfers.Add(1)
	stream := &imageStream{s: s, image: im}
	s.streams[stream] = true
	return stream
}

func (i *imageStream) Read(p []byte) (int, error) {
	if i.pipe == nil {
		r, w := io.Pipe()
		i.pipe, i.ended = r, make(chan struct{})
		go func() {
			defer close(i.ended)
			_, err := i.image.WriteTo(&staging.Continuation{Writer: w, Position: i.position})
			w.CloseWithError(err)
		}()
	}
	return i.pipe.Read(p)
}

// arrived records that the follower has taken n more bytes, and total in all.
func (i *imageStream) arrived(n, total int64) {
	s, r := i.s, i.s.r
	s.mu.Lock()
	if s.kept.image == i.image {
		s.kept.progress = time.Now()
	}
	protected := s.streams[i]
	s.mu.Unlock()
	if !protected {
		s.throttle.sentInVain()
	} else if r.record.Kind == Durable {
		s.throttle.sent(n, total, r.store.size.total(), r.host.logs.transferRoom())
	}
}

// Close ends the writer and waits for it. Closing again does nothing.
func (i *imageStream) Close() error {
	if i.closed {
		return nil
	}
	if i.closed = true; i.pipe != nil {
		_ = i.pipe.Close() // never fails
		<-i.ended
	}
	i.image.release()
	i.s.r.host.logs.transfers.Add(-1)
	i.s.mu.Lock()
	defer i.s.mu.Unlock()
	delete(i.s.streams, i)
	return nil
}

// needed returns the index of the oldest image that is being sent or kept. Its receiver needs the log
// from there on.
func (s *snapshots) needed() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := uint64(noEntry)
	if s.kept.image != nil {
		oldest = s.kept.image.applied.Index
	}
	for stream, protected := range s.streams {
		if protected {
			oldest = min(oldest, stream.image.applied.Index)
		}
	}
	return oldest
}

// giveUp stops keeping the log for transfers.
func (s *snapshots) giveUp() {
	s.replaceKept(nil, time.Time{})
	s.mu.Lock()
	defer s.mu.Unlock()
	for stream, protected := range s.streams {
		if protected {
			s.throttle.overrun()
			s.r.log.Warn("the log has outgrown its share of the disk during a transfer; the follower will need another one")
		}
		s.streams[stream] = false
	}
}

// flushedTo notes that the state is on disk at least up to an applied record.
func (s *snapshots) flushedTo(a kv.Applied) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Index > s.flushed.Index {
		s.flushed = a
	}
}

// BeginFlush is called between two applies. What Persist makes durable includes
// everything applied before this call, so the log may be truncated up to here
// (R10).
func (s *snapshots) BeginFlush() (adapter.Flush, error) {
	if cause := s.r.failure(); cause != nil {
		return nil, cause // the library counts entries as applied that were not, and would truncate them
	}
	if s.r.standing.get().Halted() {
		return nil, errors.New("the state is damaged and is being replaced")
	}
	p := &stateFlush{s: s, applied: s.r.machine.Applied(), start: time.Now()}
	p.entries = s.r.sinceSnapshot.Swap(0)
	if s.r.record.Kind == Durable {
		return p, nil
	}
	image, err := s.r.machine.Image()
	if err != nil {
		return nil, err
	}
	p.image, p.applied = image, image.Applied()
	return p, nil
}

// stateFlush implements adapter.Flush.
type stateFlush struct {
	s       *snapshots
	applied kv.Applied
	image   Image // of machines in memory
	start   time.Time

	entries int64 // applied since the last snapshot
}

// Persist puts the state on disk: a durable machine flushes itself, one in memory
// is written to a file. After an error the log is kept, and the host tries
// again (R15).
func (p *stateFlush) Persist() error {
	var err error
	if p.image != nil {
		err = p.s.r.files.write(p.image)
	} else {
		err = flushForTruncation(p.s.r.machine)
	}
	if hook := p.s.r.host.opts.Hooks.SnapshotTaken; hook != nil {
		hook(p.s.r.id, time.Since(p.start), err)
	}
	p.s.r.saved(p.applied, err)
	if err != nil {
		p.s.r.sinceSnapshot.Add(p.entries)
		return fmt.Errorf("write the state to disk: %w", err)
	}
	return nil
}

// Release is called when the library is done with it.
func (p *stateFlush) Release() {
	if p.image != nil {
		_ = p.image.Close() // nothing depends on it
	}
}

// Snapshot has the state put on disk and the log truncated. It returns when that is
// done; having nothing new is no error.
func (r *Replica) Snapshot(ctx context.Context) error {
	if r.snaps.needed() != noEntry {
		return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "replica %s: snapshot: %w", r.id, errSending))
	}
	_, err := r.snapshot(ctx, r.host.logs.limits().Usual/keptShare, r.host.logs.exhausted())
	return err
}

// snapshot is Snapshot that leaves keep bytes of the log, and unless it is regardless, what other members
// need. It returns the size of what it removed.
func (r *Replica) snapshot(ctx context.Context, keep int64, regardless bool) (int64, error) {
	inst := r.inst.Load()
	if inst == nil || r.failure() != nil || !inst.Begin() {
		return 0, r.errStopped()
	}
	var freed int64
	done := make(chan error, 1)
	r.wg.Go(func() {
		defer inst.End()
		err := inst.Flush()
		if err == nil {
			freed, err = r.store.truncate(inst, keep, regardless)
		}
		done <- err
	})
	select {
	case err := <-done:
		if err != nil {
			return 0, withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "replica %s: snapshot: %w", r.id, err))
		}
		return freed, nil
	case <-ctx.Done():
		return 0, readError(r.errWaited(ctx, "snapshot"))
	}
}
