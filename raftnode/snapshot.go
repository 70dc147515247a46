package raftnode

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/planted"
)

const (
	// A snapshot that is being sent keeps the log from being cut, because the follower needs what
	// follows it: until it has made no progress for sendingProtects, or the node's logs have
	// exhausted their budget.
	sendingProtects = 10 * time.Minute

	// snapshotID names the one snapshot that there ever is: the state itself.
	snapshotID = "state"
)

// snapshots implements raft.SnapshotStore without storing anything: a replica's snapshot is its
// state at the last flushed applied record (R9), and a follower is sent the state of the
// moment.
type snapshots struct {
	r *Replica

	mu      sync.Mutex
	flushed kv.Applied        // the newest applied record that is on disk
	sending map[int]time.Time // snapshots that are being sent, by a number of theirs: when last read
	nextKey int
}

var _ raft.SnapshotStore = (*snapshots)(nil)

// errSending: no snapshot is taken while one is sent.
var errSending = errors.New("a snapshot is being sent to a follower, which needs the log that follows it")

// metaOf describes the state at an applied record.
func (s *snapshots) metaOf(a kv.Applied) (*raft.SnapshotMeta, error) {
	c, err := decodeConfiguration(s.r.id.Shard, a.Config)
	if err != nil {
		return nil, fmt.Errorf("replica %s: state at %d: %w", s.r.id, a.Index, err)
	}
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 snapshotID,
		Index:              a.Index,
		Term:               a.Term,
		Configuration:      c,
		ConfigurationIndex: a.ConfigIndex,
	}, nil
}

// List returns the state that is known to be on disk.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	flushed := s.flushed
	s.mu.Unlock()
	if flushed.Index == 0 {
		return nil, nil
	}
	meta, err := s.metaOf(flushed)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta}, nil
}

// Open returns a view of the current state, which may be newer than the one that List returned.
// Its size is not known beforehand; the receiver counts.
func (s *snapshots) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	image, err := s.r.machine.Image()
	if err != nil {
		return nil, nil, fmt.Errorf("replica %s: image: %w", s.r.id, err)
	}
	meta, err := s.metaOf(image.Applied())
	if err != nil {
		return nil, nil, errors.Join(err, image.Close())
	}
	return meta, s.stream(image), nil
}

// stream reads an image, which writes itself, and keeps the log from being cut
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

// flushedIndex returns the index up to which the state is known to be on disk.
func (s *snapshots) flushedIndex() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flushed.Index
}

// flushedTo notes that the state is on disk at least up to an applied record.
func (s *snapshots) flushedTo(a kv.Applied) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Index > s.flushed.Index {
		s.flushed = a
	}
}

// Create returns the object that the library passes to Persist.
func (s *snapshots) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return noSink{}, nil
}

// noSink is a snapshot that is stored elsewhere: Persist does it.
type noSink struct{}

func (noSink) Write([]byte) (int, error) { return 0, errors.New("the state is the snapshot") }
func (noSink) Close() error              { return nil }
func (noSink) Cancel() error             { return nil }
func (noSink) ID() string                { return snapshotID }

// begin is called between two applies. What Persist makes durable includes
// everything applied before this call, so the log may be cut up to here
// (R10).
func (s *snapshots) begin() (raft.FSMSnapshot, error) {
	if cause := s.r.failure(); cause != nil {
		return nil, cause // the library counts entries as applied that were not, and would cut them off
	}
	if s.r.standing.get().Halted() {
		return nil, errors.New("the state is damaged and is being replaced")
	}
	if s.protected(time.Now()) {
		return nil, errSending
	}
	p := &persisted{s: s, applied: s.r.machine.Applied(), start: time.Now()}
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

// persisted is raft.FSMSnapshot.
type persisted struct {
	s       *snapshots
	applied kv.Applied
	image   Image // of machines in memory
	start   time.Time

	entries int64 // applied since the last snapshot
}

// Persist puts the state on disk: a durable machine flushes itself, one in memory
// is written to a file. After an error the log is kept, and the host tries
// again (R15).
func (p *persisted) Persist(raft.SnapshotSink) error {
	var err error
	switch {
	case p.image != nil:
		err = p.s.r.files.write(p.image)
	case !planted.On(planted.CutBeforeFlush):
		err = p.s.r.machine.Flush()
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
func (p *persisted) Release() {
	if p.image != nil {
		_ = p.image.Close() // nothing depends on it
	}
}
