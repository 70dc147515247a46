package load

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

const (
	// recordsMin is how often a key must be in the sample to be listed, unless every request was
	// recorded. One record that stands for many requests is chance, not a rate.
	recordsMin = 3
	// A prefix ends with one of the first prefixesMax separators of a key.
	separators  = "/:"
	prefixesMax = 6
	// spare is how many times the limit each node reports. A key that is read at all replicas need
	// not be among the busiest at each.
	spare = 4
)

// Query asks for the busiest keys and prefixes.
type Query struct {
	By     kv.HotMeasure
	Limit  int       // of keys, and of prefixes
	Prefix []byte    // only keys that begin with it count
	Spans  []kv.Span // only keys in these count
}

// Entry is the estimated load on a key or a prefix.
type Entry struct {
	Key       []byte
	Truncated bool       // it stands for longer keys that begin with Key
	Shard     kv.ShardID // that owns a key; 0 = not known
	Rates
}

// Report answers a Query. Its lists have the busiest first.
type Report struct {
	Keys, Prefixes []Entry
	Total          Rates // of all keys that the query covers
}

// Of returns the rate of a measure, 0 for an unknown one.
func (r Rates) Of(by kv.HotMeasure) float64 {
	switch by {
	case kv.HotOperations:
		return r.Operations()
	case kv.HotReads:
		return r.Reads
	case kv.HotWrites:
		return r.Writes
	case kv.HotBytes:
		return r.Bytes
	case kv.HotConflicts:
		return r.Conflicts
	}
	return 0
}

// covers reports whether a record counts for the query. A truncated key counts only if all keys that
// it may stand for do.
func (q *Query) covers(r *record) bool {
	key := []byte(r.key)
	return bytes.HasPrefix(key, q.Prefix) && slices.ContainsFunc(q.Spans, func(s kv.Span) bool {
		if !r.truncated || len(s.End) == 0 {
			return s.Contains(key)
		}
		end := kv.PrefixEnd(key)
		return s.Contains(key) && end != nil && bytes.Compare(end, s.End) <= 0
	})
}

// Hot returns this node's part of the answer to a query. Merge combines the parts.
func (m *Meter) Hot(q Query) Report {
	records, covered := m.sample.recent()
	keys, prefixes := tally{}, tally{}
	var out Report
	for i := range records {
		r := &records[i]
		if !q.covers(r) {
			continue
		}
		var rates Rates
		rates.add(r.amounts(), 1/covered.Seconds())
		out.Total.add(rates, 1)
		evidence := 1
		if r.weight == 1 {
			evidence = recordsMin
		}
		if !r.ranged {
			keys.add(name{r.key, r.truncated}, rates, evidence)
		}
		for end, found := 1, 0; end < len(r.key) && found < prefixesMax; end++ {
			if c := r.key[end]; c == separators[0] || c == separators[1] {
				prefixes.add(name{key: r.key[:end+1]}, rates, evidence)
				found++
			}
		}
	}
	limit := spare * min(max(q.Limit, 0), kv.HotMax)
	out.Keys, out.Prefixes = first(keys.ranked(q.By), limit), first(prefixes.ranked(q.By), limit*prefixesMax)
	return out
}

// Merge adds up the reports of nodes.
func Merge(q Query, reports ...Report) Report {
	keys, prefixes := tally{}, tally{}
	var out Report
	for _, r := range reports {
		out.Total.add(r.Total, 1)
		for _, e := range r.Keys {
			keys.add(name{string(e.Key), e.Truncated}, e.Rates, recordsMin)
		}
		for _, e := range r.Prefixes {
			prefixes.add(name{key: string(e.Key)}, e.Rates, recordsMin)
		}
	}
	out.Keys, out.Prefixes = first(keys.ranked(q.By), q.Limit), first(distinct(prefixes.ranked(q.By), q.By), q.Limit)
	return out
}

// distinct removes each prefix whose whole load lies under a longer one. Such a pair has the same
// rate, so the longer one follows closely in the ranking.
func distinct(ranked []Entry, by kv.HotMeasure) (out []Entry) {
	for i, e := range ranked {
		repeated := false
		for _, next := range ranked[i+1:] {
			if repeated || next.Of(by) < e.Of(by) {
				break
			}
			repeated = bytes.HasPrefix(next.Key, e.Key)
		}
		if !repeated {
			out = append(out, e)
		}
	}
	return out
}

func first(entries []Entry, n int) []Entry { return entries[:min(n, len(entries))] }

// tally adds up rates by key or by prefix.
type tally map[name]sum

type name struct {
	key       string
	truncated bool
}

type sum struct {
	Rates
	evidence int // see recordsMin
}

func (t tally) add(n name, rates Rates, evidence int) {
	s := t[n]
	s.add(rates, 1)
	s.evidence += evidence
	t[n] = s
}

// ranked returns the entries that have load of a measure, the busiest first.
func (t tally) ranked(by kv.HotMeasure) (out []Entry) {
	for n, s := range t {
		if s.evidence >= recordsMin && s.Of(by) > 0 {
			out = append(out, Entry{Key: []byte(n.key), Truncated: n.truncated, Rates: s.Rates})
		}
	}
	slices.SortFunc(out, func(a, b Entry) int { return cmp.Or(cmp.Compare(b.Of(by), a.Of(by)), bytes.Compare(a.Key, b.Key)) })
	return out
}
