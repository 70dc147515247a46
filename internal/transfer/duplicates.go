package transfer

import (
	"bufio"
	"cmp"
	"container/heap"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
)

// A digest stands for a record: 128 bits of hash of its key, its index in the file, and a hash of
// its content. Sorted digests are grouped by key, in the order of the file.
type digest [4]uint64

const digestBytes = 32

func (d digest) index() int64 { return int64(d[2]) }

func (d digest) sameKey(e digest) bool { return d[0] == e[0] && d[1] == e[1] }

func (d digest) sameContent(e digest) bool { return d[3] == e[3] }

func compareDigests(a, b digest) int {
	if a[0] != b[0] {
		return cmp.Compare(a[0], b[0])
	}
	return slices.Compare(a[1:], b[1:])
}

// runDigests is how many digests are sorted in memory: 4 MiB.
const runDigests = 1 << 17

// keySorter finds the records of a file that have the same key, with a merge sort on disk.
type keySorter struct {
	seeds   [2]maphash.Seed
	runSize int
	run     []digest
	file    scratch // full runs; nil until there is one
	runs    int
}

func newKeySorter(runSize int) *keySorter {
	return &keySorter{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, runSize: runSize}
}

func (s *keySorter) close() {
	if s.file != nil {
		_ = s.file.Close() // its content is not needed any more
	}
}

func (s *keySorter) add(index int64, r *record) error {
	type content struct {
		value       uint64
		contentType string
		expires     int64
		ttl         int64
	}
	c := content{maphash.Bytes(s.seeds[0], r.value), r.contentType, r.expires.UnixMilli(), int64(r.ttl)}
	s.run = append(s.run, digest{maphash.String(s.seeds[0], r.key), maphash.String(s.seeds[1], r.key), uint64(index), maphash.Comparable(s.seeds[1], c)})
	if len(s.run) < s.runSize {
		return nil
	}
	return s.spill()
}

func (s *keySorter) spill() (err error) {
	if s.file == nil {
		if s.file, err = newScratch(); err != nil {
			return err
		}
	}
	slices.SortFunc(s.run, compareDigests)
	w := bufio.NewWriterSize(s.file, 64<<10)
	for _, d := range s.run {
		for _, word := range d {
			_, _ = w.Write(binary.LittleEndian.AppendUint64(w.AvailableBuffer(), word)) // Flush reports errors
		}
	}
	s.run, s.runs = s.run[:0], s.runs+1
	if err := w.Flush(); err != nil {
		return fmt.Errorf("write a temporary file (TMPDIR names the directory): %w", err)
	}
	return nil
}

// repeats calls visit for each record whose key an earlier one has, with the nearest of those.
func (s *keySorter) repeats(visit func(earlier, later digest)) error {
	var last digest
	first := true
	return s.sorted(func(d digest) {
		if !first && d.sameKey(last) {
			visit(last, d)
		}
		last, first = d, false
	})
}

// sorted calls visit for all digests in order.
func (s *keySorter) sorted(visit func(digest)) error {
	if s.file == nil {
		slices.SortFunc(s.run, compareDigests)
		for _, d := range s.run {
			visit(d)
		}
		return nil
	}
	if err := s.spill(); err != nil {
		return err
	}
	var heads runHeap
	size := int64(s.runSize) * digestBytes
	for i := range int64(s.runs) {
		r := &runReader{in: bufio.NewReader(io.NewSectionReader(s.file, i*size, size))}
		if err := r.next(); err == nil {
			heap.Push(&heads, r)
		} else if err != io.EOF {
			return err
		}
	}
	for len(heads) > 0 {
		visit(heads[0].head)
		switch err := heads[0].next(); err {
		case nil:
			heap.Fix(&heads, 0)
		case io.EOF:
			heap.Pop(&heads)
		default:
			return err
		}
	}
	return nil
}

// runReader reads a sorted run.
type runReader struct {
	in   *bufio.Reader
	head digest
	raw  [digestBytes]byte
}

func (r *runReader) next() error {
	_, err := io.ReadFull(r.in, r.raw[:])
	for i := range r.head {
		r.head[i] = binary.LittleEndian.Uint64(r.raw[8*i:])
	}
	return err
}

// runHeap implements heap.Interface: the run with the smallest head is first.
type runHeap []*runReader

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return compareDigests(h[i].head, h[j].head) < 0 }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)        { *h = append(*h, r.(*runReader)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// indexSet is a set of the indexes of records, one bit each.
type indexSet []uint64

func (s *indexSet) add(i int64) {
	if missing := int(i/64) + 1 - len(*s); missing > 0 {
		*s = append(*s, make([]uint64, missing)...)
	}
	(*s)[i/64] |= 1 << (i % 64)
}

func (s indexSet) has(i int64) bool { return i/64 < int64(len(s)) && s[i/64]&(1<<(i%64)) != 0 }
