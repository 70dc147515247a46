package raftnode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

const (
	// A snapshot that is being sent keeps the log from being truncated, because the follower needs what
	// follows it: until it has made no progress for sendingProtects, or the node's logs have
	// exhausted their budget.
	sendingProtects = 10 * time.Minute
)

// snapshots stores nothing: a replica's snapshot is its
// state at the last flushed applied record (R9), and a follower is sent the state of the
// moment.
type snapshots struct {
	r *Replica

	mu      sync.Mutex
	flushed kv.Applied        // the newest applied record that is on disk
	sending map[int]time.Time // snapshots that are being sent, by a number of theirs: when last read
	nextKey int
}

// errSending: no snapshot is taken while one is sent.
var errSending = errors.New("a snapshot is being sent to a follower, which needs the log that follows it")

// Flushed returns the newest applied record that is on disk.
func (s *snapshots) Flushed() kv.Applied {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flushed
}

// OpenImage returns the current state.
func (s *snapshots) OpenImage() (kv.Applied, io.ReadCloser, error) {
	image, err := s.r.machine.Image()
	if err != nil {
		return kv.Applied{}, nil, fmt.Errorf("replica %s: image: %w", s.r.id, err)
	}
	applied := image.Applied()
	return applied, s.stream(image), nil
}

// stream reads an image, which writes itself, and keeps the log from being truncated
// until it is closed.
func (s *snapshots) stream(image Image) io.ReadCloser {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := s.nextKey
	s.nextKey++
	s.sending[key] = time.Now()
	r, w := io.Pipe()
	stream := &imageStream{PipeReader: r, s: s, key: key, ended: make(chan struct{})}
	go func() {
		defer close(stream.ended)
		_, err := image.WriteTo(w)
		w.CloseWithError(errors.Join(err, image.Close()))
	}()
	return stream
}

// imageStream is an image that is being read.
type imageStream struct {
	*io.PipeReader
	s     *snapshots
	key   int
	ended chan struct{}
}

// Read records the follower's progress.
func (i *imageStream) Read(p []byte) (int, error) {
	i.s.mu.Lock()
	i.s.sending[i.key] = time.Now()
	i.s.mu.Unlock()
	return i.PipeReader.Read(p)
}

// Close ends the writer and waits for it.
func (i *imageStream) Close() error {
	_ = i.PipeReader.Close() // never fails
	<-i.ended
	i.s.mu.Lock()
	defer i.s.mu.Unlock()
	delete(i.s.sending, i.key)
	return nil
}

// protected reports whether a snapshot is being sent that needs the log.
func (s *snapshots) protected(now time.Time) bool {
	if s.r.record.Kind == Durable && s.r.host.logs.exhausted() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, progress := range s.sending {
		if now.Sub(progress) < sendingProtects {
			return true
		}
	}
	return false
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
	if s.protected(time.Now()) {
		return nil, errSending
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
	_, err := r.snapshot(ctx, r.host.logs.limits().Usual/keptShare)
	return err
}

// snapshot is Snapshot that leaves keep bytes of the log. It returns the size of what it removed.
func (r *Replica) snapshot(ctx context.Context, keep int64) (int64, error) {
	inst := r.inst.Load()
	if inst == nil || r.failure() != nil || !inst.Begin() {
		return 0, r.errStopped()
	}
	if _, leads := inst.Leading(); !leads {
		r.followers.forget()
	}
	var freed int64
	done := make(chan error, 1)
	r.wg.Go(func() {
		defer inst.End()
		err := inst.Flush()
		if err == nil {
			freed, err = r.store.truncate(keep)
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
