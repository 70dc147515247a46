package raftnode

import (
	"slices"
	"sync"

	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

const (
	// entryOverheadBytes is about what an entry takes on disk in addition to its data.
	entryOverheadBytes = 64
	// extentBytes is the precision of a logSize.
	extentBytes = 32 << 10
)

// logSize tracks how the bytes of a replica's log are spread over its indexes. A nil budget means
// that the log does not count towards one.
type logSize struct {
	budget *logBudget

	mu      sync.Mutex
	extents []extent // ascending
	bytes   int64
}

// extent is a run of entries, both ends included.
type extent struct {
	first, last uint64
	bytes       int64
}

// sizedLog is a LogStore that can estimate the size of the entries that it was opened with.
type sizedLog interface{ Bytes() int64 }

// open counts the entries that an earlier process has left.
func (s *logSize) open(log LogStore) {
	sized, ok := log.(sizedLog)
	first, err1 := log.FirstIndex()
	last, err2 := log.LastIndex()
	if ok && err1 == nil && err2 == nil && last > 0 { // starting the replica reports the errors
		s.mu.Lock()
		defer s.mu.Unlock()
		s.extents = []extent{{first, last, sized.Bytes()}}
		s.changeLocked(s.extents[0].bytes)
	}
}

func (s *logSize) changeLocked(bytes int64) {
	s.bytes += bytes
	if s.budget != nil {
		s.budget.add(bytes)
	}
}

// append counts entries that were added to the log.
func (s *logSize) append(logs []*adapter.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum int64
	for _, l := range logs {
		if n := len(s.extents); n == 0 || s.extents[n-1].bytes >= extentBytes {
			s.extents = append(s.extents, extent{first: l.Index})
		}
		end, bytes := &s.extents[len(s.extents)-1], int64(len(l.Data))+entryOverheadBytes
		end.last, end.bytes = l.Index, end.bytes+bytes
		sum += bytes
	}
	s.changeLocked(sum)
}

// remove forgets the entries between two indexes, which are at either end of the log.
func (s *logSize) remove(from, to uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept, sum := s.extents[:0], int64(0)
	for _, c := range s.extents {
		count := c.last - c.first + 1
		switch {
		case from <= c.first && c.last <= to:
			continue
		case from <= c.first && c.first <= to:
			c.first = to + 1
		case from <= c.last && c.last <= to:
			c.last = from - 1
		}
		c.bytes = c.bytes * int64(c.last-c.first+1) / int64(count)
		kept, sum = append(kept, c), sum+c.bytes
	}
	s.extents = kept
	s.changeLocked(sum - s.bytes)
}

// total returns the size of the log.
func (s *logSize) total() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// within returns the first index of the longest end of the log that has at most the given size.
// It is 0 if the whole log fits.
func (s *logSize) within(bytes int64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.extents) - 1; i >= 0; i-- {
		c := s.extents[i]
		if c.bytes > bytes {
			return c.last + 1 - uint64(int64(c.last-c.first+1)*bytes/c.bytes)
		}
		bytes -= c.bytes
	}
	return 0
}

// between returns about how many bytes the entries after one index have, up to another.
func (s *logSize) between(after, through uint64) (bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range slices.Backward(s.extents) {
		if c.last <= after {
			break
		}
		if first, last := max(c.first, after+1), min(c.last, through); first <= last {
			bytes += c.bytes * int64(last-first+1) / int64(c.last-c.first+1)
		}
	}
	return bytes
}
