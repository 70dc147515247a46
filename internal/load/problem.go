package load

import (
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// ProblemCode is the code of the problem that one key has too much load.
const ProblemCode = "hot-key"

const (
	// conflictsMin is the rate of conflicts from which a key is a problem, if they outnumber its writes.
	conflictsMin = 50
	problemsMax  = 4
)

// Problems reports the keys that are too busy at this node, at most one for each shard. No split can
// help, because a key lies in one shard. limit is the rate of operations from which a shard should
// split, and locate returns the shard of a key.
//
// The texts do not name the key, because they reach callers that may not read it.
func (m *Meter) Problems(limit float64, locate func(key []byte) kv.ShardID) (out []kv.Problem) {
	records, covered := m.sample.recent()
	perSecond := 1 / max(covered, Window/3).Seconds() // a short burst is no problem
	records = slices.DeleteFunc(records, func(r record) bool { return r.ranged || r.truncated })

	// Counting each key would take 2 % of a small machine. A key can be busy only in a busy bucket.
	var buckets [256]Rates
	seed := maphash.MakeSeed()
	bucket := func(r *record) *Rates { return &buckets[uint8(maphash.String(seed, r.key))] }
	for i := range records {
		bucket(&records[i]).add(records[i].amounts(), perSecond)
	}
	keys := tally{}
	for i := range records {
		if r, all := &records[i], bucket(&records[i]); all.Operations() > limit || all.Conflicts >= conflictsMin {
			var rates Rates
			rates.add(r.amounts(), perSecond)
			keys.add(name{key: r.key}, rates, 1)
		}
	}
	for n, s := range keys {
		if s.Operations() <= limit && !s.contended() {
			delete(keys, n)
		}
	}
	for _, e := range keys.ranked(kv.HotOperations) {
		shard := locate(e.Key)
		if len(out) < problemsMax && shard != 0 && !slices.ContainsFunc(out, func(p kv.Problem) bool { return p.Shard == shard }) {
			out = append(out, problemOf(shard, e.Rates))
		}
	}
	return out
}

const commandForConflicts = "quorate hot --by conflicts"

// MeasureOf returns the measure by which the key of a problem leads its shard, given the problem's
// command.
func MeasureOf(command string) kv.HotMeasure {
	if command == commandForConflicts {
		return kv.HotConflicts
	}
	return kv.HotOperations
}

func (r Rates) contended() bool { return r.Conflicts >= conflictsMin && r.Conflicts > r.Writes }

func problemOf(shard kv.ShardID, r Rates) kv.Problem {
	p := kv.Problem{Code: ProblemCode, Severity: kv.SeverityWarning, Shard: shard, Command: "quorate hot"}
	what := fmt.Sprintf("%.0f operations", r.Operations())
	switch {
	case r.contended():
		what = fmt.Sprintf("%.0f conflicts and %.0f writes", r.Conflicts, r.Writes)
		p.Help = "spread the writes over several keys, or replace read-and-compare with an atomic add"
		p.Command = commandForConflicts
	case r.Reads > r.Writes:
		p.Help = "cache the value and watch the key, or allow stale reads"
	default:
		p.Help = "spread the writes over several keys, or combine them in the client"
	}
	p.Summary = fmt.Sprintf("one key of shard %s has %s per second, and no split can help", shard, what)
	return p
}
