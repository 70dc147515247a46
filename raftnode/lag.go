package raftnode

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// commitsApart is the time within which entries share a commitSpan.
	commitsApart = 50 * time.Millisecond
	// commitSpansMax bounds the spans of a replica. Old ones are merged, so a long lag is less exact.
	commitSpansMax = 64
)

// lagMeter measures how long the oldest committed entry that a follower lacks has waited. It needs no timer, so it
// costs nothing in an idle shard. The zero value is ready.
type lagMeter struct {
	mu     sync.Mutex
	spans  []commitSpan // the oldest first. Followers keep them too, because any of them may lead next
	term   uint64       // of the leadership that stored belongs to
	stored map[kv.ServerID]storedAt
}

// commitSpan holds the entries after the previous span, up to last. None was applied here before began.
type commitSpan struct {
	last  uint64
	began time.Time
}

// storedAt is what a leader knows of a follower's log.
type storedAt struct {
	index        uint64
	unknownSince time.Time // zero once the follower has confirmed an index
}

// committed notes that the entries up to an index are committed.
func (m *lagMeter) committed(index uint64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if n := len(m.spans); n > 0 && now.Sub(m.spans[n-1].began) < commitsApart {
		m.spans[n-1].last = index
		return
	}
	if len(m.spans) == commitSpansMax {
		m.mergeLocked(now)
	}
	m.spans = append(m.spans, commitSpan{index, now})
}

// mergeLocked merges the two neighbouring spans that are shortest in relation to their age.
func (m *lagMeter) mergeLocked(now time.Time) {
	best, least := 0, math.Inf(1)
	for i := range len(m.spans) - 2 {
		ratio := float64(now.Sub(m.spans[i].began)) / float64(now.Sub(m.spans[i+2].began))
		if ratio < least {
			best, least = i, ratio
		}
	}
	m.spans[best].last = m.spans[best+1].last
	m.spans = slices.Delete(m.spans, best+1, best+2)
}

func (m *lagMeter) enterLocked(term uint64) (current bool) {
	if term > m.term || m.stored == nil {
		m.term, m.stored = term, map[kv.ServerID]storedAt{}
	}
	return term == m.term
}

// confirm notes that a follower has stored the entries up to an index.
func (m *lagMeter) confirm(id kv.ServerID, term, index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.enterLocked(term) && index > m.stored[id].index {
		m.stored[id] = storedAt{index: index}
	}
}

// lags returns the lag of each of a leader's followers, and forgets former ones. One that has confirmed nothing
// in this term lags from the first call on: it lacks the term's first entry.
func (m *lagMeter) lags(followers []kv.ServerID, term uint64, now time.Time) map[kv.ServerID]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.enterLocked(term) {
		return nil
	}
	maps.DeleteFunc(m.stored, func(id kv.ServerID, _ storedAt) bool { return !slices.Contains(followers, id) })
	out := make(map[kv.ServerID]time.Duration, len(followers))
	for _, id := range followers {
		if _, known := m.stored[id]; !known {
			m.stored[id] = storedAt{unknownSince: now}
		}
		out[id] = max(0, m.lagLocked(m.stored[id], now))
	}
	return out
}

func (m *lagMeter) lagLocked(at storedAt, now time.Time) time.Duration {
	if !at.unknownSince.IsZero() {
		return now.Sub(at.unknownSince)
	}
	for _, s := range m.spans {
		if s.last > at.index {
			return now.Sub(s.began)
		}
	}
	return 0
}

// withoutLagging returns the members that do not lag behind r, which leads in a term. They include r.
func withoutLagging(r *Replica, term uint64, members []kv.Member) []kv.Member {
	lags := r.followers.lag.lags(r.others(), term, time.Now())
	return slices.DeleteFunc(slices.Clone(members), func(m kv.Member) bool { return lags[m.ID] > kv.ReplicaLagMax })
}
