package store

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// scanStepsMax bounds the records that one page looks at. A page over many deleted
// keys ends there, perhaps empty, with a resume key.
const scanStepsMax = 100_000

// scan fills one page of a range.
type scan struct {
	view
	at   kv.Version
	req  *kvpb.Scan
	resp *kvpb.ReadResponse

	start, end []byte // the remaining range within the shard
	done       bool   // the page is full, or there cannot be more
	limit      int
	limitBytes int
	bytes      int // on the page so far
	steps      int

	prefix []byte // escaped key under the iterator, with the table before it
	key    []byte // the same unescaped
	seek   []byte

	spare []byte // for the next keys and small values
}

// visible is the version of a key that the scan sees. It is valid until the
// iterator moves.
type visible struct {
	version kv.Version
	rec     record
}

func (s *scan) run() error {
	s.start, s.end = s.req.Start, s.req.End
	if bytes.Compare(s.start, s.desc.Start) < 0 {
		s.start = s.desc.Start
	}
	if len(s.desc.End) > 0 && (len(s.end) == 0 || bytes.Compare(s.end, s.desc.End) > 0) {
		s.end = s.desc.End
	}
	if len(s.end) > 0 && bytes.Compare(s.start, s.end) >= 0 {
		return nil
	}
	s.limit = pageLimit(s.req.Limit, kv.ScanItemsDefault, kv.ScanItemsMax)
	s.limitBytes = pageLimit(s.req.LimitBytes, kv.ScanBytesMax, kv.ScanBytesMax)
	whole := bounded(kv.Span{Start: s.start, End: s.end})
	s.end = whole.End
	sparse, err := s.sparse(whole)
	if err != nil {
		return err
	}
	before, spans := stepsOf(s.it), sparse.spansAround(whole)
	if s.req.Reverse {
		slices.Reverse(spans)
	}
	for i := 0; i < len(spans) && !s.done; i++ {
		if err := s.walk(spans[i]); err != nil {
			return err
		}
	}
	s.remember(whole, sparse, stepsOf(s.it)-before)
	return nil
}

// afterAllKeys follows the greatest possible key, so it is longer than any. It must not be changed.
var afterAllKeys = slices.Clip(kv.Span{}.Bounded().End)

// bounded is kv.Span.Bounded with a shared end.
func bounded(s kv.Span) kv.Span {
	if len(s.End) == 0 {
		s.End = afterAllKeys
	}
	return s.Bounded()
}

// walk adds the keys of a span that are in the remaining range, until the page is full.
func (s *scan) walk(span kv.Span) error {
	pieces := s.piecesIn(span.Start, span.End)
	for i := range pieces {
		c, walk := &pieces[i], s.forward
		if s.req.Reverse {
			c, walk = &pieces[len(pieces)-1-i], s.backward
		}
		// A common prefix that was folded may reach into this piece or over it.
		start, end := c.clip(slices.MaxFunc([][]byte{span.Start, s.start}, bytes.Compare), slices.MinFunc([][]byte{span.End, s.end}, bytes.Compare))
		if bytes.Compare(start, end) >= 0 {
			continue
		}
		if bytes.Equal(end, afterAllKeys) {
			end = nil // the iterator would copy it
		}
		s.it.SetBounds(c.dataSpan(start, end))
		if err := walk(c.space); err != nil || s.done {
			return err
		}
	}
	return nil
}

// full ends the page. resume is where the next one begins.
func (s *scan) full(resume []byte) error {
	s.resp.Resume, s.done = resume, true
	return nil
}

func pageLimit(asked uint32, def, most int) int {
	if asked == 0 {
		return def
	}
	return int(min(asked, uint32(most)))
}

// load reads the key at the iterator.
func (s *scan) load() error {
	k := s.it.Key()
	n := splitKey(k)
	if n == len(k) {
		return errChecksum
	}
	key, ok := unescape(s.key[:0], k[headerBytes:n])
	if !ok {
		return errChecksum
	}
	s.key = key
	s.prefix = append(s.prefix[:0], k[:n]...)
	return nil
}

// sameKey reports whether the iterator is on the loaded key.
func (s *scan) sameKey() bool {
	k := s.it.Key()
	return len(k) == len(s.prefix)+versionBytes && bytes.Equal(k[:len(s.prefix)], s.prefix)
}

func (s *scan) open() (visible, error) {
	value, err := s.it.Value()
	if err != nil {
		return visible{}, err
	}
	rec, err := openRecord(s.it.Key(), value)
	return visible{version: versionOf(s.it.Key()), rec: rec}, err
}

// forward iterates upwards within the iterator's bounds, which are in one space. At the head of
// the loop, the iterator is at the newest record of a key.
func (s *scan) forward(space uint64) error {
	for ok := s.it.First(); ok; {
		if err := s.load(); err != nil {
			return err
		}
		if s.steps++; s.steps > scanStepsMax {
			return s.full(slices.Clone(s.key))
		}
		on, valid := s.descend()
		if !on {
			ok = valid
			continue
		}
		v, err := s.open()
		if err != nil {
			return err
		}
		if v.rec.tombstone {
			ok = skipKey(s.it, s.prefix)
			continue
		}
		folded, full := s.take(v)
		switch {
		case full:
			return s.full(slices.Clone(s.key))
		case folded != nil:
			next := kv.PrefixEnd(folded)
			if next == nil {
				s.done = true
				return nil
			}
			s.start = next
			s.seek = escapeOpen(tablePrefix(s.seek[:0], space, tableData), next)
			ok = s.it.SeekGE(s.seek)
		default:
			ok = skipKey(s.it, s.prefix)
		}
	}
	return s.it.Error()
}

// descend moves from the newest record of the loaded key to the newest that the
// scan may see. If the key has none, it is not on the key any more: then the
// iterator stands on the newest record of the next one, if it is valid.
func (s *scan) descend() (on, valid bool) {
	for i := 0; versionOf(s.it.Key()) > s.at; i++ {
		s.steps++
		moved := false
		if i < nextsBeforeSeek {
			moved = s.it.Next()
		} else {
			s.seek = appendVersion(append(s.seek[:0], s.prefix...), s.at)
			moved = s.it.SeekGE(s.seek)
		}
		if !moved || !s.sameKey() {
			return false, moved
		}
	}
	return true, true
}

// backward iterates downwards within the iterator's bounds, which are in one space. At the head
// of the loop, the iterator is at the oldest record of a key.
func (s *scan) backward(space uint64) error {
	for ok := s.it.Last(); ok; {
		if err := s.load(); err != nil {
			return err
		}
		if s.steps++; s.steps > scanStepsMax {
			return s.full(append(slices.Clone(s.key), 0))
		}
		found, err := s.ascend()
		if err != nil {
			return err
		}
		s.seek = append(s.seek[:0], s.prefix...)
		if found != nil {
			folded, full := s.take(*found)
			if full {
				return s.full(append(slices.Clone(s.key), 0))
			}
			if folded != nil {
				s.end = folded
				s.seek = escapeOpen(tablePrefix(s.seek[:0], space, tableData), folded)
			}
		}
		ok = s.it.SeekLT(s.seek)
	}
	return s.it.Error()
}

// ascend moves from the oldest record of the loaded key to the one that the scan
// sees; nil if the key did not exist then.
func (s *scan) ascend() (*visible, error) {
	if versionOf(s.it.Key()) > s.at {
		return nil, nil
	}
	s.seek = appendVersion(append(s.seek[:0], s.prefix...), s.at)
	if !s.it.SeekGE(s.seek) {
		if err := s.it.Error(); err != nil {
			return nil, err
		}
		return nil, errChecksum // it stood on a record that the seek must find
	}
	s.steps++
	v, err := s.open()
	if err != nil || v.rec.tombstone {
		return nil, err
	}
	return &v, nil
}

// take adds the visible record at the iterator to the page: an item, or the common prefix that
// represents it. full reports that there was no room.
func (s *scan) take(v visible) (folded []byte, full bool) {
	if len(s.resp.Items)+len(s.resp.CommonPrefixes) >= s.limit {
		return nil, true
	}
	folded = s.commonPrefix()
	size := len(s.key)
	if folded != nil {
		size = len(folded)
	} else if !s.req.KeysOnly {
		size += len(v.rec.value)
	}
	if s.bytes > 0 && s.bytes+size > s.limitBytes {
		return nil, true
	}
	s.bytes += size
	if folded != nil {
		s.resp.CommonPrefixes = append(s.resp.CommonPrefixes, folded)
		return folded, false
	}
	item := v.rec.describe(&kvpb.Item{
		Key:         s.keep(s.key),
		Version:     uint64(v.version),
		ContentType: string(v.rec.contentType),
		ExpiresMs:   v.rec.expiresMs,
	})
	if !s.req.KeysOnly {
		item.Value = s.keep(v.rec.value)
	}
	s.resp.Items = append(s.resp.Items, item)
	return nil, false
}

// spareBytesMax bounds the memory that neighbouring items of a page share.
const spareBytesMax = 2 << 10

// keep is slices.Clone with fewer allocations.
func (s *scan) keep(b []byte) []byte {
	if len(b) == 0 || len(b) > spareBytesMax/8 {
		return slices.Clone(b)
	}
	if len(b) > len(s.spare) {
		s.spare = make([]byte, max(len(b), min(s.bytes, spareBytesMax)))
	}
	kept := s.spare[:len(b):len(b)]
	s.spare = s.spare[copy(kept, b):]
	return kept
}

// commonPrefix returns the loaded key up to and including the first delimiter after the prefix, nil if
// it has none.
func (s *scan) commonPrefix() []byte {
	n := int(s.req.PrefixLen)
	if len(s.req.Delimiter) == 0 || n > len(s.key) {
		return nil
	}
	i := bytes.Index(s.key[n:], s.req.Delimiter)
	if i < 0 {
		return nil
	}
	return slices.Clone(s.key[:n+i+len(s.req.Delimiter)])
}
