package sim

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"github.com/anishathalye/porcupine"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// resolve returns the linearizable part of a group's history for the checker, with as few
// operations of unknown outcome as possible: a search over n of them takes up to 2ⁿ steps. The
// answers to others reveal something about an operation without an answer:
//
//   - A value is written once. A client that read it did so at the operation's version, and the
//     operation had taken effect by then.
//   - A digit of a counter counts the additions of one client. As many as are counted had taken
//     effect by then; they are alike, so they are the first.
//   - The answer to every change of a cell contains its previous content. So if no client read an
//     operation's values, it either had no effect, or another operation of unknown outcome
//     replaced its effect before anyone read it. It may be left out.
//
// The third does not apply to deletions, which leave nothing to read: they stay open. A refusal
// that contains only a version with an unknown value is left out, and so is a guard that held
// at such a version: the write behind it may have been left out.
func resolve(records []record, config Config) []porcupine.Operation {
	e := newEvidence(records)
	unknownAdds := map[int][]*record{} // by client, in order of call
	var out []porcupine.Operation
	keep := func(r record, ret int64) {
		r.request.guards = e.guardsOf(&r)
		out = append(out, porcupine.Operation{ClientId: r.client, Input: r.request, Output: r.answer, Call: r.call, Return: ret, Metadata: r.String()})
	}
	for i := range records {
		r := &records[i]
		switch {
		case r.stale, e.mute(r):
		case r.answer.outcome != unknown:
			keep(*r, r.ret)
		case r.request.changes[0].kind == kvpb.OpKind_OP_ADD:
			unknownAdds[r.client] = append(unknownAdds[r.client], r)
		case r.request.changes[0].kind == kvpb.OpKind_OP_DELETE:
			keep(*r, math.MaxInt64)
		default:
			if sight, ok := e.sightOf(r); ok {
				known := *r
				known.answer = answer{outcome: applied, version: sight.version}
				keep(known, max(sight.ret, r.call+1))
			}
		}
	}
	for client, list := range unknownAdds {
		slices.SortFunc(list, func(a, b *record) int { return cmp.Compare(a.call, b.call) })
		for i, ret := range e.countedBy(client, slotOf(config, client, list[0].shard, list[0].group)) {
			if i < len(list) {
				known := *list[i]
				known.answer = answer{outcome: applied}
				keep(known, max(ret, known.call+1))
			}
		}
	}
	return out
}

// sight records that a client read a value at a version, and had its answer by ret.
type sight struct {
	version uint64
	ret     int64
}

// evidence is what the answers of a group reveal.
type evidence struct {
	records  []record
	values   map[int]map[string]sight // by cell and value
	known    map[told]bool            // versions of which more is known than the number
	counters []counted                // ascending in version
}

// told is a version of a cell from an answer.
type told struct {
	cell    int
	version uint64
}

// counted is a value of the counter.
type counted struct {
	value   string
	version uint64
	ret     int64
}

func newEvidence(records []record) *evidence {
	e := &evidence{records: records, values: map[int]map[string]sight{}, known: map[told]bool{}}
	for i := range cells {
		e.values[i] = map[string]sight{}
	}
	for i := range records {
		r := &records[i]
		if r.answer.outcome == unknown {
			continue
		}
		which := r.request.cells
		if !r.request.read {
			which = nil
			for n, c := range r.request.changes {
				which = append(which, c.cell)
				if c.kind == kvpb.OpKind_OP_ADD && r.answer.outcome == succeeded {
					e.counters = append(e.counters, counted{strconv.FormatInt(r.answer.cells[n].number, 10), r.answer.version, r.ret})
				}
			}
			if r.answer.version != 0 {
				for _, c := range r.request.changes {
					e.known[told{c.cell, r.answer.version}] = true
				}
			}
			if r.answer.outcome == refused {
				which = r.request.looked()
				if !r.request.look {
					continue
				}
			}
		}
		for n, cell := range which {
			e.see(cell, r.answer.cells[n], r.ret)
		}
	}
	slices.SortFunc(e.counters, func(a, b counted) int {
		return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.ret, b.ret))
	})
	return e
}

func (e *evidence) see(cell int, s seen, ret int64) {
	if !s.found {
		return
	}
	e.known[told{cell, s.version}] = true
	if cell == counter {
		e.counters = append(e.counters, counted{s.value, s.version, ret})
		return
	}
	first, ok := e.values[cell][s.value]
	if !ok || ret < first.ret {
		e.values[cell][s.value] = sight{s.version, ret}
	}
}

// mute recognises a refusal that contains only a version with an unknown value.
func (e *evidence) mute(r *record) bool {
	if r.answer.outcome != refused || r.request.look || r.answer.current == 0 || r.answer.failed >= len(r.request.guards) {
		return false
	}
	return !e.known[told{r.request.guards[r.answer.failed].cell, r.answer.current}]
}

// guardsOf returns the guards of a request without those that held at a version with an unknown
// value.
func (e *evidence) guardsOf(r *record) []guard {
	if r.answer.outcome != succeeded && r.answer.outcome != applied {
		return r.request.guards
	}
	return slices.DeleteFunc(slices.Clone(r.request.guards), func(g guard) bool {
		return !g.absent && !e.known[told{g.cell, g.version}]
	})
}

// sightOf returns whether a client read a value that an operation wrote.
func (e *evidence) sightOf(r *record) (sight, bool) {
	var best sight
	found := false
	for _, c := range r.request.changes {
		if s, ok := e.values[c.cell][c.value]; ok && (!found || s.ret < best.ret) {
			best, found = s, true
		}
	}
	return best, found
}

// countedBy returns, for each unknown addition of a client that is counted, when the first read
// that counts as many had returned.
func (e *evidence) countedBy(client, slot int) []int64 {
	var acked []uint64 // versions of acknowledged additions
	for _, r := range e.records {
		if r.client == client && r.answer.outcome == succeeded && len(r.request.changes) > 0 && r.request.changes[0].kind == kvpb.OpKind_OP_ADD {
			acked = append(acked, r.answer.version)
		}
	}
	slices.Sort(acked)
	var out []int64
	for _, c := range e.counters {
		n, _ := slices.BinarySearch(acked, c.version+1)
		extra := int(digit(c.value, slot)) - n
		for i := range min(extra, len(e.records)) {
			if i == len(out) {
				out = append(out, c.ret)
			}
			out[i] = min(out[i], c.ret)
		}
	}
	return out
}

// digit returns how many additions of a slot a counter's value contains, -1 if it is not a
// counter's value.
func digit(value string, slot int) int64 {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return -1
	}
	return n >> (slotBits * slot) & (1<<slotBits - 1)
}
