package raftnode

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// followerWait is how long entries are kept for a follower that makes no progress. It covers a
	// machine that is down for ten minutes, and its start.
	followerWait = 15 * time.Minute
	// noEntry is the needed entry if none is needed.
	noEntry = math.MaxUint64
)

// followers records which entries the members of a shard still need. The leader learns it from their
// responses. The others ask the leader before they truncate, because any of them may lead next.
type followers struct {
	lag lagMeter

	mu   sync.Mutex
	term uint64 // of the leadership that at belongs to
	at   map[kv.ServerID]followerAt

	unanswered time.Time // since when no leader has said which entries are needed; zero after an answer
}

type followerAt struct {
	index uint64 // the last entry that it has confirmed; 0 = not known, so it may need any
	// lost: the log does not help it. installed: it has received a snapshot, and has not caught up since.
	lost, installed bool
	stuck           time.Time // since when it is known to lack entries; zero after progress
}

func (f *followers) enterLocked(term uint64) (current bool) {
	if term > f.term {
		f.term, f.at = term, map[kv.ServerID]followerAt{}
	}
	return term == f.term && f.at != nil
}

// set replaces what is known of a follower.
func (f *followers) set(id kv.ServerID, term uint64, at followerAt) {
	f.lag.confirm(id, term, at.index)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.enterLocked(term) {
		f.at[id] = at
	}
}

// confirm records that a follower has the entries up to an index, and reports whether it is still
// catching up after a snapshot.
func (f *followers) confirm(id kv.ServerID, term, index uint64, applied func() kv.Applied) bool {
	f.lag.confirm(id, term, index)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.enterLocked(term) || index <= f.at[id].index {
		return false
	}
	at := followerAt{index: index, installed: f.at[id].installed && index < applied().Index}
	f.at[id] = at
	return at.installed
}

// needed returns the oldest entry that one of members needs, of a log from first to last. Followers
// that have made no progress for followerWait do not count.
func (f *followers) needed(members []kv.ServerID, term, first, last uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	oldest, now := uint64(noEntry), time.Now()
	if !f.enterLocked(term) {
		return oldest
	}
	for _, id := range members {
		at := f.at[id]
		if at.index < last && at.stuck.IsZero() {
			at.stuck = now
		}
		// Entries that are not kept now are gone, so an unknown follower stays lost until it responds.
		at.lost = at.lost || at.index < last && now.Sub(at.stuck) >= followerWait
		if from := cmp.Or(at.index, first); !at.lost && from >= first {
			oldest = min(oldest, from)
		}
		f.at[id] = at
	}
	return oldest
}

// giveUp is called when the log is truncated without regard to followers.
func (f *followers) giveUp() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, at := range f.at {
		at.lost = true
		f.at[id] = at
	}
}

// anyBelow reports whether one of members has not confirmed an entry.
func (f *followers) anyBelow(members []kv.ServerID, term, index uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterLocked(term)
	for _, id := range members {
		if f.at[id].index < index {
			return true
		}
	}
	return false
}

// furthest returns the first of the members that have confirmed the most entries.
func (f *followers) furthest(members []kv.Member) kv.ServerID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.MaxFunc(members, func(a, b kv.Member) int { return cmp.Compare(f.at[a.ID].index, f.at[b.ID].index) }).ID
}

// others returns the other members.
func (r *Replica) others() []kv.ServerID {
	var out []kv.ServerID
	for _, m := range r.members() {
		if m.ID != r.id {
			out = append(out, m.ID)
		}
	}
	return out
}

// neededByFollowers returns the oldest entry that this leader's followers need.
func (s *logStore) neededByFollowers(term uint64) (uint64, error) {
	first, err := s.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := s.LastIndex()
	return s.r.followers.needed(s.r.others(), term, first, last), err
}

// neededByMembers returns the oldest entry that another member needs. A follower asks its leader. Without
// an answer it keeps all entries, for followerWait at most.
func (s *logStore) neededByMembers(inst *adapter.Instance) (uint64, error) {
	f := &s.r.followers
	if term, leads := inst.Leading(); leads {
		return s.neededByFollowers(term)
	}
	index, answered := s.askNeeded(inst)
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case answered:
		f.unanswered = time.Time{}
		return index, nil
	case f.unanswered.IsZero():
		f.unanswered = time.Now()
	case time.Since(f.unanswered) >= followerWait:
		return noEntry, nil
	}
	return 0, nil
}

func (s *logStore) askNeeded(inst *adapter.Instance) (index uint64, answered bool) {
	r := s.r
	leader, known := r.leader()
	if r.record.Kind != Durable || !known {
		return noEntry, r.record.Kind != Durable
	}
	timeout := r.host.opts.Timing.Election + wire.Allowance(r.host.opts.Mesh, leader.Node)
	data, err := inst.Call(peer.MethodLogNeeded, leader, wire.Envelope{From: r.id, To: leader}.Append(nil), timeout)
	if err != nil {
		return noEntry, peer.LacksMethod(err)
	}
	in := wire.NewReader(data)
	in.Format()
	index = in.Uvarint()
	return index, in.Done("needed entry") == nil
}

func (r *Replica) handleLogNeeded(_ wire.Envelope, in *wire.Reader, reply func([]byte, error)) error {
	if err := in.Done("question for the needed entry"); err != nil {
		return malformed(err)
	}
	_, term, leads := r.leading()
	if !leads {
		return r.errNotLeader()
	}
	index, err := r.store.neededByFollowers(term)
	if err == nil {
		reply(binary.AppendUvarint([]byte{wire.Format}, min(index, r.snaps.needed())), nil)
	}
	return err
}
