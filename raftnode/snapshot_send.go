package raftnode

import (
	"errors"
	"fmt"
	"hash"
	"io"
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// sendWindow bounds the chunks of a snapshot that are in flight, and so what both ends hold of it: 8 MiB. Nodes
	// accept only sendWindowOld before kv.Level5, and a nearby one needs no more.
	sendWindow    = 32
	sendWindowOld = 8
	// chunkTimeout bounds one message of a snapshot, sendTimeout how long a
	// receiver may answer nothing useful, installTimeout how long it may take to
	// restore.
	chunkTimeout   = 5 * time.Second
	sendTimeout    = 15 * time.Second
	installTimeout = 10 * time.Minute
	chunkRetry     = 50 * time.Millisecond
	// paceKeepAlive is how long the receiver may hear nothing while this node keeps to
	// its limit; well below stageIdle.
	paceKeepAlive = 5 * time.Second
	installPoll   = 20 * time.Millisecond
	fullRetry     = time.Second // the receiver's disk is full
)

// sending is one snapshot in transfer to a follower. Chunks are sent in a window, and the
// receiver accepts them in order. If that fails, each chunk that is not known to have arrived
// is sent again by itself.
type sending struct {
	r    *Replica
	from *adapter.Instance
	to   kv.ServerID
	data *imageStream
	sum  hash.Hash32
	next chunk // what follows the window; without data

	suspect bool // the image could not be read or installed, so the next attempt takes a new one

	window flow.Window     // sizes the chunks, so that none waits long on a slow link
	flight []chunkInFlight // oldest first, at most sendWindow
	spare  [][]byte        // buffers that no chunk needs any more
}

// chunkInFlight is a chunk whose answer has not been looked at.
type chunkInFlight struct {
	c       chunk
	message []byte // owned by the mesh until the answer
	answer  <-chan chunkReply
}

type chunkReply struct {
	chunkAnswer
	err    error
	sample flow.Sample
}

// SendSnapshot carries the state to a follower and returns when it is installed
// there, or fails. The library calls it from the goroutine that replicates to
// this one follower; heartbeats have another.
func (snaps *snapshots) SendSnapshot(from *adapter.Instance, to kv.ServerID, m adapter.Snapshot) (newerTerm uint64, err error) {
	data := m.Data.(*imageStream) // from OpenImage
	defer data.Close()            // the library does so only after it has waited for the follower
	followers := &snaps.r.followers
	followers.set(to, m.Term, followerAt{lost: true})
	if newerTerm, err = snaps.send(from, to, m.Term, data); err == nil && newerTerm == 0 {
		followers.set(to, m.Term, followerAt{index: m.LastIndex, installed: true})
	}
	return newerTerm, err
}

// send is SendSnapshot without regard to the follower's place in the log.
func (snaps *snapshots) send(from *adapter.Instance, to kv.ServerID, term uint64, data *imageStream) (newerTerm uint64, err error) {
	r, start, at := snaps.r, time.Now(), data.image.applied
	s := &sending{r: r, from: from, to: to, data: data, sum: castagnoli()}
	s.next = chunk{term: term, stream: rand.Uint64(), index: at.Index, lastTerm: at.Term}
	if data.again {
		data.position, err = s.askPosition()
	}
	var answer chunkAnswer
	if err == nil {
		answer, err = s.run()
	}
	if s.suspect {
		snaps.dropKept(data.image)
	}
	if hook := r.host.opts.Hooks.SnapshotSent; hook != nil {
		hook(r.id, to.Node, int64(s.next.offset), time.Since(start), err)
	}
	if err != nil {
		return 0, fmt.Errorf("send the state at %d to %s: %w", at.Index, to, err)
	}
	if answer.status == chunkStale {
		return answer.term, nil
	}
	// It has the state at index, which is committed, so it agrees with this leader
	// up to there, whatever its term is.
	r.log.Info("a follower has installed the state", "to", to.Node, "index", at.Index, "bytes", s.next.offset)
	return 0, nil
}

// run sends everything and returns the receiver's last answer. The first and the last chunk are
// sent alone: one opens the snapshot at the receiver, the other completes it.
func (s *sending) run() (chunkAnswer, error) {
	for {
		c, err := s.read()
		if err != nil {
			return chunkAnswer{}, err
		}
		room := s.chunksInFlight(len(c.data)) - 1
		if c.last {
			room = 0
		}
		if answer, err := s.makeRoom(room); err != nil || answer.status != chunkNext {
			return answer, err
		}
		if c.last || c.offset == 0 {
			answer, err := s.deliver(&c)
			if err != nil || answer.status != chunkNext {
				return answer, err
			}
			s.spare = append(s.spare, c.data)
			continue
		}
		s.launch(c)
	}
}

// chunksInFlight returns how many chunks of a size may be in flight.
func (s *sending) chunksInFlight(size int) int {
	limit := sendWindowOld
	if h := s.r.host; h.shared.links.Streams() && wire.RoundTrip(h.opts.Mesh, s.to.Node) >= nearby {
		limit = sendWindow
	}
	return min(max(s.window.Bytes()/max(size, 1), 1), limit)
}

// read returns the next chunk, no sooner than the node's rate limit allows.
func (s *sending) read() (chunk, error) {
	c := s.next
	buf := s.buffer()[:s.window.MessageBytes(snapshotChunkBytes)]
	n, err := io.ReadFull(s.data, buf)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		c.last = true
	case err != nil:
		s.suspect = true
		return c, err
	}
	c.data = buf[:n]
	_, _ = s.sum.Write(c.data) // never fails
	if c.last {
		c.sum = s.sum.Sum32()
	}
	if s.next.offset += uint64(n); c.offset > 0 { // the receiver has taken all but a window
		s.data.arrived(int64(n), int64(s.next.offset))
	}
	return c, s.pace(n)
}

func (s *sending) buffer() []byte {
	if n := len(s.spare); n > 0 {
		buf := s.spare[n-1]
		s.spare = s.spare[:n-1]
		return buf[:snapshotChunkBytes]
	}
	return make([]byte, snapshotChunkBytes, snapshotChunkBytes+chunkOverhead)
}

// launch sends a chunk and does not wait.
func (s *sending) launch(c chunk) {
	answer := make(chan chunkReply, 1)
	message := c.append(s.buffer()[:0], s.envelope())
	s.flight = append(s.flight, chunkInFlight{c, message, answer})
	link, inFlight, sent := s.r.host.shared.links.To(s.to.Node), int(c.end()-s.flight[0].c.offset), time.Now()
	s.from.Send(peer.MethodSnapshotChunk, s.to, message, chunkTimeout, func(data []byte, err error) {
		reply := chunkReply{err: err, sample: link.Sample(inFlight, sent)}
		if err == nil {
			reply.chunkAnswer, reply.err = decodeChunkAnswer(data)
		}
		answer <- reply
	})
}

// makeRoom waits until at most so many chunks are on their way, and if one was lost,
// none: those behind it are refused, as would be any that follow.
func (s *sending) makeRoom(room int) (chunkAnswer, error) {
	for len(s.flight) > room {
		answer, lost, err := s.land()
		if err != nil || answer.status != chunkNext {
			return answer, err
		}
		if lost {
			room = 0
		}
	}
	return chunkAnswer{status: chunkNext}, nil
}

// land waits until the receiver has the oldest chunk of the window, and reports whether it had
// to be sent again.
func (s *sending) land() (answer chunkAnswer, lost bool, err error) {
	f := s.flight[0]
	select {
	case reply := <-f.answer:
		answer = reply.chunkAnswer
		if reply.err == nil {
			s.window.Add(reply.sample)
		} else {
			s.window.Lost()
		}
		if lost = reply.err != nil || answer.status == chunkNext && answer.offset < f.c.end(); lost {
			if answer, err = s.deliver(&f.c); err != nil {
				return answer, true, err
			}
		}
		s.flight = append(s.flight[:0], s.flight[1:]...)
		s.spare = append(s.spare, f.c.data, f.message)
		return answer, lost, nil
	case <-s.from.Stopped():
		return chunkAnswer{}, false, adapter.ErrStopped
	}
}

// pace keeps to the node's limit for snapshots. A receiver that would otherwise
// hear nothing for long is sent a chunk without content.
func (s *sending) pace(n int) error {
	limiter := s.r.host.opts.SnapshotRate
	if limiter == nil {
		return nil
	}
	for wait := limiter.ReserveN(time.Now(), min(n, limiter.Burst())).Delay(); wait > 0; wait -= paceKeepAlive {
		select {
		case <-time.After(min(wait, paceKeepAlive)):
		case <-s.from.Stopped():
			return adapter.ErrStopped
		}
		if wait > paceKeepAlive {
			empty := s.next
			_, _ = s.once(&empty) // sending the chunk itself reveals the error
		}
	}
	return nil
}

// deliver sends a chunk until the receiver has it. After the last one it asks until
// the state is installed.
func (s *sending) deliver(c *chunk) (chunkAnswer, error) {
	heard := time.Now()                     // the last answer of any kind
	patience := time.Now().Add(sendTimeout) // for progress
	installing := false
	for {
		answer, err := s.once(c)
		if err == nil {
			heard = time.Now()
		}
		wait := chunkRetry
		switch {
		case err == nil && (answer.status == chunkHave || answer.status == chunkStale):
			return answer, nil
		case err == nil && answer.status == chunkInstalling && c.last:
			if !installing {
				installing, patience = true, time.Now().Add(installTimeout)
				// Ask without the data: a receiver that has failed would take an only chunk for a new snapshot.
				c.offset, c.data = c.end(), nil
			}
			wait = installPoll
		case err == nil && answer.status == chunkNext && answer.offset >= c.end() && !c.last:
			return answer, nil
		case err == nil && answer.status == chunkNext && answer.offset < c.offset:
			return answer, fmt.Errorf("the receiver is at %d, which it had already: this is %d", answer.offset, c.offset)
		case gaveUp(err):
			s.suspect = installing
			return answer, err
		case kv.CodeOf(err) == kv.CodeStorageFull:
			wait = fullRetry
		}
		if now := time.Now(); now.After(patience) || now.Sub(heard) > sendTimeout {
			return answer, fmt.Errorf("no progress at %d: the receiver is at %d, %v", c.offset, answer.offset, err)
		}
		select {
		case <-time.After(wait):
		case <-s.from.Stopped():
			return answer, adapter.ErrStopped
		}
	}
}

// gaveUp: the receiver has dropped what it had of this snapshot, or does not want it.
func gaveUp(err error) bool {
	code := kv.CodeOf(err)
	return err != nil && (code == kv.CodeConflict || code == kv.CodeCorrupt)
}

func (s *sending) envelope() wire.Envelope { return wire.Envelope{From: s.r.id, To: s.to} }

func (s *sending) once(c *chunk) (chunkAnswer, error) {
	data, err := s.from.Call(peer.MethodSnapshotChunk, s.to, c.encode(s.envelope()), chunkTimeout)
	if err != nil {
		return chunkAnswer{}, err
	}
	return decodeChunkAnswer(data)
}
