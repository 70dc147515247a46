package raftnode

import (
	"encoding/binary"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// The transfer of a large state continues after an interruption (decision 0006). The receiver keeps what
// has arrived. The leader keeps the image, and has the other voters keep one at the same index, so that
// the next leader can continue too. All of this is an optimization: if a part of it fails, the transfer
// begins again.
const (
	// The leader repeats every keepEvery which image to keep. A follower keeps it for keepLease after that.
	keepEvery = 5 * time.Second
	keepLease = 30 * time.Second
	// Writes are held so that the voters hear of an image before they apply the entry after it: for up to
	// keepDrain until the entries in flight are applied, and for up to keepHold until the voters answer.
	keepDrain = 250 * time.Millisecond
	keepHold  = 50 * time.Millisecond
	// positionBytesMax bounds a receiver's position, which contains a key.
	positionBytesMax = 64 << 10
)

// keptImage is the image that a replica keeps for a transfer. It is guarded by snapshots.mu.
type keptImage struct {
	image     *sharedImage // nil = none
	progress  time.Time    // when a receiver last took a part of it; zero = never
	announced time.Time    // when the leader last named it
}

// openLarge returns the kept image if it is still of use, or makes and keeps a new one.
func (s *snapshots) openLarge() (*imageStream, error) {
	r := s.r
	first, err := r.store.FirstIndex()
	if err != nil {
		return nil, err
	}
	config := r.machine.Applied().ConfigIndex
	s.mu.Lock()
	if im := s.kept.image; im != nil && first <= im.applied.Index && im.applied.ConfigIndex == config {
		defer s.mu.Unlock()
		stream := s.streamLocked(im)
		stream.again = true
		return stream, nil
	}
	s.mu.Unlock()

	s.throttle.held.Add(1)
	defer s.throttle.held.Add(-1)
	for began := time.Now(); time.Since(began) < keepDrain; {
		if last, err := r.store.LastIndex(); err != nil || last <= r.machine.Applied().Index || !poll(r.ctx) {
			break
		}
	}
	stream, err := s.openCurrent()
	if err != nil {
		return nil, err
	}
	s.replaceKept(stream.image, time.Time{})
	if inst, _, leads := r.leading(); leads {
		answers, timeout := s.announce(inst, stream.image.applied.Index), time.After(keepHold)
		for range cap(answers) {
			select {
			case <-answers:
			case <-timeout:
				return stream, nil
			}
		}
	}
	return stream, nil
}

// replaceKept keeps an image, or none, in place of the one that was kept.
func (s *snapshots) replaceKept(im *sharedImage, progress time.Time) {
	s.mu.Lock()
	old := s.kept.image
	if s.kept = (keptImage{image: im, progress: progress, announced: time.Now()}); im != nil {
		im.users.Add(1)
	}
	s.mu.Unlock()
	if old != nil {
		old.release()
	}
}

// announce asks the other voters to keep the image at an index. The channel receives a value for each
// answer, and has room for all.
func (s *snapshots) announce(inst *adapter.Instance, index uint64) <-chan struct{} {
	var voters []kv.ServerID
	for _, m := range s.r.members() {
		if m.Voter && m.ID != s.r.id {
			voters = append(voters, m.ID)
		}
	}
	answers := make(chan struct{}, len(voters))
	for _, to := range voters {
		req := binary.AppendUvarint(wire.Envelope{From: s.r.id, To: to}.Append(nil), index)
		inst.Send(peer.MethodKeepImage, to, req, keepEvery, func([]byte, error) { answers <- struct{}{} })
	}
	return answers
}

func (r *Replica) handleKeepImage(_ wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	index := in.Uvarint()
	if err := in.Done("request to keep an image"); err != nil {
		return malformed(err)
	}
	s := r.snaps
	s.mu.Lock()
	if im := s.kept.image; im != nil && im.applied.Index == index {
		s.kept.progress, s.kept.announced = time.Now(), time.Now()
	} else if r.record.Kind == Durable && r.host.opts.Scale.Resume.Large != nil {
		s.wanted.Store(index)
	}
	s.mu.Unlock()
	reply([]byte{wire.Format}, nil)
	return nil
}

// apply applies entries. It keeps the image that the leader has asked for just before it applies the
// entry after that, so an idle replica keeps nothing.
func (s *snapshots) apply(entries []kv.Entry) ([]kv.EntryResult, error) {
	index, machine := s.wanted.Load(), s.r.machine
	if index == 0 || len(entries) == 0 || entries[len(entries)-1].Index <= index {
		return machine.Apply(entries)
	}
	s.wanted.CompareAndSwap(index, 0)
	n := 0
	for entries[n].Index <= index {
		n++
	}
	var results []kv.EntryResult
	if n > 0 {
		var err error
		if results, err = machine.Apply(entries[:n]); err != nil {
			return nil, err
		}
	}
	if machine.Applied().Index == index {
		if image, err := machine.Image(); err == nil {
			s.replaceKept(share(image), time.Now())
		}
	}
	rest, err := machine.Apply(entries[n:])
	return append(results, rest...), err
}

// tendKept announces the kept image, or drops it when no transfer will continue with it or the disk
// needs its space. The host calls it every tick.
func (s *snapshots) tendKept() {
	s.mu.Lock()
	kept, streams := s.kept, len(s.streams)
	s.mu.Unlock()
	if kept.image == nil {
		return
	}
	r, index := s.r, kept.image.applied.Index
	inst, term, leads := r.leading()
	// Attempts to reach a receiver that is down open streams too.
	idle := streams == 0 || time.Since(kept.progress) > keepEvery
	wantsSpace := r.host.opts.Scale.Resume.WantsSpace
	switch {
	case idle && wantsSpace != nil && wantsSpace(),
		!leads && time.Since(kept.announced) > keepLease,
		leads && streams == 0 && (time.Since(kept.progress) > followerWait || !r.followers.anyBelow(r.others(), term, index) ||
			kept.image.applied.ConfigIndex != r.machine.Applied().ConfigIndex):
		s.dropKept(kept.image)
	case leads && time.Since(kept.announced) >= keepEvery:
		s.mu.Lock()
		s.kept.announced = time.Now()
		s.mu.Unlock()
		s.announce(inst, index)
	}
}

// dropKept stops keeping an image, if it is the kept one.
func (s *snapshots) dropKept(im *sharedImage) {
	s.mu.Lock()
	same := s.kept.image == im
	if same {
		s.kept = keptImage{}
	}
	s.mu.Unlock()
	if same {
		im.release()
	}
}

// askPosition returns where the receiver is in the image, nil for its beginning.
func (s *sending) askPosition() ([]byte, error) {
	req := binary.AppendUvarint(s.envelope().Append(nil), s.next.term)
	for began := time.Now(); ; {
		data, err := s.from.Call(peer.MethodSnapshotPosition, s.to, req, chunkTimeout)
		if err == nil {
			in := wire.NewReader(data)
			in.Format()
			return in.Bytes(positionBytesMax), in.Done("position in a snapshot")
		}
		if peer.LacksMethod(err) {
			return nil, nil
		}
		if kv.CodeOf(err) != kv.CodeOverloaded || time.Since(began) > stageIdle+sendTimeout {
			return nil, err
		}
		select {
		case <-time.After(chunkRetry):
		case <-s.from.Stopped():
			return nil, adapter.ErrStopped
		}
	}
}

// handlePosition answers askPosition, once the earlier transfer has ended.
func (r *Replica) handlePosition(_ wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	term := in.Uvarint()
	if err := in.Done("question for the position in a snapshot"); err != nil {
		return malformed(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closing:
		return r.errStopped()
	case r.stage != nil:
		return r.stage.refuse(term)
	}
	r.wg.Go(func() { reply(wire.AppendBytes([]byte{wire.Format}, r.checkpoint().Position), nil) })
	return nil
}
