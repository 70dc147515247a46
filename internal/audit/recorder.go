package audit

import (
	"errors"
	"sync"
	"time"
)

const (
	// writeWait is how long a caller waits for the file before the log counts as stalled.
	writeWait = time.Second
	// closeWait is how long Close waits for the queued entries and the last sync.
	closeWait = 5 * time.Second
	// queuedMax bounds the entries that wait for the file.
	queuedMax = 4096
)

var (
	errStalled = errors.New("audit log: the file does not respond")
	errClosed  = errors.New("audit log: closed")
)

// Recorder writes to a Log for callers that must not hang if its file does. Any goroutine may use it.
type Recorder struct {
	log   *Log
	queue chan queued
	ended chan error

	mu     sync.Mutex // keeps the queue in the order of time
	closed bool
}

// queued is an entry that waits for the file.
type queued struct {
	entry   Entry
	at      time.Time
	written chan error
}

// StartRecorder returns the Recorder of a log. The caller closes it instead of the log.
func StartRecorder(log *Log) *Recorder {
	r := &Recorder{log: log, queue: make(chan queued, queuedMax), ended: make(chan error, 1)}
	go r.run()
	return r
}

func (r *Recorder) run() {
	for q := range r.queue {
		err := r.log.write(&q.entry, q.at)
		r.mu.Lock()
		if len(r.queue) == 0 {
			r.log.stalled.Store(false)
		}
		q.written <- err
		r.mu.Unlock()
	}
	r.ended <- r.log.Close()
}

// Record is Log.Record with a timeout. While the log is stalled, it returns an error at once. The entry
// is then written later, or counted as unlogged if too many wait.
func (r *Recorder) Record(e Entry) error {
	if !r.log.admit(&e) {
		return nil
	}
	written, err := r.enqueue(e)
	if err != nil {
		return err
	}
	select {
	case err := <-written:
		return err
	case <-time.After(writeWait):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(written) > 0 { // just in time; nothing would end the stall
		return <-written
	}
	r.log.stalled.Store(true)
	return errStalled
}

// enqueue returns the channel for the outcome of the write, or why the caller must not wait for it.
func (r *Recorder) enqueue(e Entry) (<-chan error, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return nil, errClosed
	case len(r.queue) == queuedMax:
		r.log.unlogged.Add(1)
		return nil, errStalled
	}
	written := make(chan error, 1)
	r.queue <- queued{e, r.log.opts.Now(), written}
	if r.log.stalled.Load() {
		return nil, errStalled
	}
	return written, nil
}

// Close writes the queued entries and closes the log. If the file hangs, it leaves that to the Recorder's
// goroutine. It may be called once.
func (r *Recorder) Close() error {
	r.mu.Lock()
	r.closed = true
	close(r.queue)
	r.mu.Unlock()
	select {
	case err := <-r.ended:
		return err
	case <-time.After(closeWait):
		return errStalled
	}
}
