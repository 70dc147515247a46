// Package spool writes a process's messages in the background, so that a reader that is slow, stuck or
// gone cannot hold up the process.
package spool

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// linesMax and bytesMax bound the lines that wait for the reader.
	linesMax = 16 << 10
	bytesMax = 4 << 20
	// closeWait is how long Close waits for the reader.
	closeWait = 2 * time.Second
)

// dropped belongs to the process, as its standard streams do.
var dropped atomic.Uint64

// Dropped returns how many lines all Writers of the process have dropped.
func Dropped() uint64 { return dropped.Load() }

// Writer is an io.Writer that never blocks and never fails. Each write counts as one line, and is
// passed on or dropped as a whole. Any goroutine may use it.
type Writer struct {
	to    io.Writer
	lines chan []byte
	ended chan struct{}

	mu         sync.Mutex
	closed     bool
	bytes      int // of the lines that wait or are being written
	unreported uint64
	report     func(lines uint64)
}

// Start returns a Writer that writes to another. The caller closes it.
func Start(to io.Writer) *Writer {
	w := &Writer{to: to, lines: make(chan []byte, linesMax), ended: make(chan struct{})}
	go w.run()
	return w
}

// OnDropped sets a function that receives the number of dropped lines once the reader has caught up.
// The function may write to w.
func (w *Writer) OnDropped(report func(lines uint64)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.report = report
}

// Write queues a line, or drops it if the queue is full.
func (w *Writer) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.lines) == linesMax || w.bytes+len(line) > bytesMax {
		w.dropLocked()
	} else {
		w.bytes += len(line)
		w.lines <- bytes.Clone(line)
	}
	return len(line), nil
}

func (w *Writer) dropLocked() {
	w.unreported++
	dropped.Add(1)
}

func (w *Writer) run() {
	defer close(w.ended)
	for line := range w.lines {
		_, err := w.to.Write(line)

		var missing uint64
		w.mu.Lock()
		w.bytes -= len(line)
		if err != nil {
			w.dropLocked()
		} else if w.bytes == 0 {
			missing, w.unreported = w.unreported, 0
		}
		report := w.report
		w.mu.Unlock()

		if missing > 0 && report != nil {
			report(missing)
		}
	}
}

// Close waits briefly for the queued lines. A write cannot be interrupted, so if the reader is stuck, the
// Writer's goroutine lasts until the process ends.
func (w *Writer) Close() {
	w.mu.Lock()
	if !w.closed {
		w.closed = true
		close(w.lines)
	}
	w.mu.Unlock()
	select {
	case <-w.ended:
	case <-time.After(closeWait):
	}
}
