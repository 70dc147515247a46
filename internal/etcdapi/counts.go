package etcdapi

import (
	"sync"

	"github.com/quorate-db/quorate/kv"
)

// countsKept bounds the lists whose next page is expected.
const countsKept = 1024

// counts remembers how many keys follow the latest pages. Each page of a list reports how many keys are
// left, and counting them each time would take quadratic time. A revision never changes its meaning.
type counts struct {
	mu   sync.Mutex
	keys map[counted]int64
}

type counted struct {
	revision   int64
	start, end string
}

func (c *counts) put(revision int64, keys kv.Span, n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil || len(c.keys) >= countsKept {
		c.keys = map[counted]int64{}
	}
	c.keys[counted{revision, string(keys.Start), string(keys.End)}] = n
}

func (c *counts) get(revision int64, keys kv.Span) (n int64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, ok = c.keys[counted{revision, string(keys.Start), string(keys.End)}]
	return n, ok
}

// countRest returns the number of keys in rest, which is what follows the first read keys of all. next is
// where a client continues.
func (c *call) countRest(all, rest kv.Span, read int64, next []byte, v *view) (n int64, err error) {
	if v.shown == 0 {
		return c.count(rest, v)
	}
	if n, ok := c.s.counts.get(v.shown, all); ok {
		c.s.counts.put(v.shown, kv.Span{Start: next, End: all.End}, n-read)
		return n - read, nil
	}
	if n, err = c.count(rest, v); err == nil {
		c.s.counts.put(v.shown, kv.Span{Start: next, End: all.End}, n)
	}
	return n, err
}
