package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// A request is remembered if and only if its date is at or above the request floor,
// whatever the tables hold (S9). There are two kinds of request ids:
//
//   - Without a fingerprint. Such ids are made inside the cluster. All attempts have
//     the same id and time of issue, by which the request is recognised, and its date
//     is the time of issue.
//   - With a fingerprint. Such ids are made from an Idempotency-Key, and every attempt
//     is issued anew, by the clock of the node that received it. The request is
//     recognised by id and fingerprint; the same id with another fingerprint is
//     refused. Its date is the shard's time at which it was applied, so that it is
//     remembered for the whole window whatever that node's clock says.
//
// An attempt with a fingerprint is refused if it was issued more than half a window
// before or after the shard's time. So an attempt that arrives very late is refused
// before the first one is forgotten: if it was sent at s, it was issued before
// s + window/2 and is refused from s + window on. The attempt that was applied was
// applied after s, and is remembered until then.

// issuedApartMaxMs is half of the window. Changing it changes what replicas compute
// from the same entry, so it needs a new kv.EntryFormat.
const issuedApartMaxMs = int64(kv.RequestIDWindow / time.Millisecond / 2)

// request is a remembered request.
type request struct {
	issuedMs    int64 // its date
	fingerprint uint64
	result      []byte   // encoded
	other       *request // with the same id, that was remembered before in this call
}

// requestAt is the place of a request in the table by time: date, id,
// fingerprint. It is also its identity in all tables.
type requestAt [8 + 16 + 8]byte

func placeOfRequest(issuedMs int64, id requestID, fingerprint uint64) (at requestAt) {
	binary.BigEndian.PutUint64(at[:], uint64(issuedMs))
	copy(at[8:], id[:])
	binary.BigEndian.PutUint64(at[24:], fingerprint)
	return at
}

func (at *requestAt) issuedMs() int64     { return int64(binary.BigEndian.Uint64(at[:])) }
func (at *requestAt) id() requestID       { return requestID(at[8:24]) }
func (at *requestAt) fingerprint() uint64 { return binary.BigEndian.Uint64(at[24:]) }

// atOfIssued reads the suffix of a key of the table by time.
func atOfIssued(suffix []byte) (at requestAt, ok bool) {
	if len(suffix) != len(at) {
		return at, false
	}
	return requestAt(suffix), true
}

// atOfRequest reads the suffix of a key of the table by id.
func atOfRequest(suffix []byte) (at requestAt, ok bool) {
	if len(suffix) != len(at) {
		return at, false
	}
	issued := ^binary.BigEndian.Uint64(suffix[24:])
	return placeOfRequest(int64(issued), requestID(suffix[:16]), binary.BigEndian.Uint64(suffix[16:])), true
}

// issuedKey appends the key under which a request's result is kept.
func issuedKey(dst []byte, home uint64, at requestAt) []byte {
	return append(tablePrefix(dst, home, tableByIssued), at[:]...)
}

// requestKey appends the key that finds a request with a fingerprint by its id. Of several with
// the same fingerprint, the latest comes first.
func requestKey(dst []byte, home uint64, at requestAt) []byte {
	dst = append(tablePrefix(dst, home, tableRequests), at[8:]...)
	return binary.BigEndian.AppendUint64(dst, ^binary.BigEndian.Uint64(at[:]))
}

// replayedField is Result.replayed = true as protocol buffers encode it;
// appended to an encoded Result it sets the field.
var replayedField = []byte{5 << 3, 1}

func idOf(r *kvpb.RequestID) (id requestID) {
	binary.BigEndian.PutUint64(id[:8], r.Hi)
	binary.BigEndian.PutUint64(id[8:], r.Lo)
	return id
}

// requestApplier remembers the results of requests by their ids (S9, S10).
type requestApplier struct {
	*applyBatch
	known  idFilter               // of remembered request ids; kept from call to call
	recent map[requestID]*request // ids that were remembered in this call
}

// remembered answers a command whose request id decides it: one that was applied
// before, or may have been (protocols.md rule 11: write ids are remembered). Else it is not done.
func (a *requestApplier) remembered(r *kvpb.RequestID) (encoded []byte, done bool, err error) {
	result, found, used, err := a.lookUpRequest(r)
	switch {
	case err != nil:
		return nil, false, err
	case found:
		return append(result[:len(result):len(result)], replayedField...), true, nil
	case used:
		encoded, err = encodeResult(requestMismatch())
		return encoded, true, err
	}
	if refusal := a.refuseIssued(r); refusal != nil {
		encoded, err = encodeResult(refusal)
		return encoded, true, err
	}
	return nil, false, nil
}

// refuseIssued returns the answer to a request that is not remembered, but may have
// been applied and forgotten by its time of issue; nil if it cannot have been.
func (a *requestApplier) refuseIssued(q *kvpb.RequestID) *kvpb.Result {
	now, floor := a.st.applied.NowMs, a.st.floors.requestFloor
	switch {
	case !a.st.datedByShard(q) && q.IssuedMs < floor:
		return requestTooOld(now)
	case a.st.datedByShard(q) && (now < floor || max(now-q.IssuedMs, q.IssuedMs-now) > issuedApartMaxMs):
		return &kvpb.Result{
			Status: kvpb.Status_STATUS_REQUEST_MISDATED,
			Detail: "the request was issued too far from the shard's time",
			NowMs:  now,
		}
	}
	return nil
}

// lookUpRequest returns the result of a request if it is remembered. used reports whether its
// id is remembered with another fingerprint.
func (a *requestApplier) lookUpRequest(q *kvpb.RequestID) (result []byte, found, used bool, err error) {
	id, floor := idOf(q), a.st.floors.requestFloor
	for r := a.recent[id]; r != nil; r = r.other {
		switch {
		case r.issuedMs < floor, (r.fingerprint == 0) != (q.Fingerprint == 0):
		case r.fingerprint != q.Fingerprint:
			used = true
		case r.fingerprint != 0 || r.issuedMs == q.IssuedMs:
			return r.result, true, false, nil
		}
	}
	if a.known.excludes(id) {
		return nil, false, used, nil
	}
	at := placeOfRequest(q.IssuedMs, id, 0)
	if q.Fingerprint != 0 {
		var other bool
		at, found, other, err = a.findRequest(id, q.Fingerprint)
		if used = used || other; err != nil || !found {
			return nil, false, used, err
		}
	}
	if at.issuedMs() < floor {
		return nil, false, used, nil
	}
	result, found, err = a.readRequest(at)
	return result, found, used && !found, err
}

// findRequest searches all homes for a remembered request with a fingerprint. used reports
// whether there is another one with the same id.
func (a *requestApplier) findRequest(id requestID, fingerprint uint64) (at requestAt, found, used bool, err error) {
	for i := range a.st.homes {
		lower := append(tablePrefix(nil, a.st.homes[i].space, tableRequests), id[:]...)
		upper := append(slices.Clone(lower), bytes.Repeat([]byte{0xff}, len(at)-len(id)+1)...)
		it, err := a.newest().NewIter(lower, upper)
		if err != nil {
			return at, false, false, err
		}
		for ok := it.First(); ok; ok = it.Next() {
			r, parsed := atOfRequest(it.Key()[headerBytes:])
			switch {
			case !parsed:
				return at, false, false, closeWith(it, errChecksum)
			case r.issuedMs() < a.st.floors.requestFloor:
			case r.fingerprint() != fingerprint:
				used = true
			case !found || r.issuedMs() > at.issuedMs():
				at, found = r, true
			}
		}
		if err := closeWith(it, it.Error()); err != nil {
			return at, false, false, err
		}
	}
	return at, found, used, nil
}

// readRequest returns the result of a request from the first home that has it.
func (a *requestApplier) readRequest(at requestAt) (result []byte, found bool, err error) {
	for i := range a.st.homes {
		a.kbuf = issuedKey(a.kbuf[:0], a.st.homes[i].space, at)
		value, closer, err := a.newest().Get(a.kbuf)
		if errors.Is(err, engine.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, false, err
		}
		content, err := unseal(a.kbuf, value)
		result = slices.Clone(content)
		return result, err == nil, closeWith(closer, err)
	}
	return nil, false, nil
}

// rememberResult remembers the answer to a request, unless the request waits and will be sent again.
func (a *requestApplier) rememberResult(q *kvpb.RequestID, txn *kvpb.TxnResult, result []byte) {
	if q != nil && !(q.Waits && txn.Status == kvpb.Status_STATUS_CONDITION_FAILED) {
		a.remember(q, result)
	}
}

// remember keeps the result of a command under its request id.
func (a *requestApplier) remember(q *kvpb.RequestID, result []byte) {
	id, date := idOf(q), q.IssuedMs
	if a.st.datedByShard(q) {
		date = a.st.applied.NowMs
	}
	at := placeOfRequest(date, id, q.Fingerprint)
	a.recent[id] = &request{issuedMs: date, fingerprint: q.Fingerprint, result: result, other: a.recent[id]}
	a.known.add(id, date)
	own := &a.st.homes[0]
	a.kbuf = issuedKey(a.kbuf[:0], own.space, at)
	a.vbuf = append(append(a.vbuf[:0], 0, 0, 0, 0), result...)
	a.setSealed(a.kbuf, a.vbuf)
	if q.Fingerprint != 0 {
		a.kbuf = requestKey(a.kbuf[:0], own.space, at)
		a.setSealed(a.kbuf, append(a.vbuf[:0], 0, 0, 0, 0))
	}
	own.count++
	own.lastMs = max(own.lastMs, date)
	a.st.floors.requestFrom = min(a.st.floors.requestFrom, date)
}

// sweepRequests forgets requests whose date is below the floor, each once
// however many homes have it. It removes them from the replica's own home; past the
// others it moves the place from which on they count.
func (a *requestApplier) sweepRequests(left *int) (more bool, err error) {
	f := &a.st.floors
	if f.requestFloor <= f.requestFrom {
		return false, nil
	}
	from, below := placeOfRequest(f.requestFrom, requestID{}, 0), placeOfRequest(f.requestFloor, requestID{}, 0)
	m, err := openMerged(a.newest(), a.st.homeSources(tableByIssued), tableByIssued, from[:8], below[:8])
	if err != nil {
		return false, err
	}
	var own []requestAt
	for ok := m.First(); ok; ok = m.Next() {
		at, parsed := atOfIssued(m.Suffix())
		if !parsed {
			return false, closeWith(m, errChecksum)
		}
		if *left == 0 {
			below, more = at, true
			break
		}
		*left--
		m.holders(func(i int) {
			a.st.homes[i].count--
			if i == 0 {
				own = append(own, at)
			}
		})
	}
	if err := closeWith(m, m.Error()); err != nil {
		return false, err
	}
	for _, at := range own {
		a.kbuf = issuedKey(a.kbuf[:0], a.st.homes[0].space, at)
		a.batch.Delete(a.kbuf)
		if at.fingerprint() != 0 {
			a.kbuf = requestKey(a.kbuf[:0], a.st.homes[0].space, at)
			a.batch.Delete(a.kbuf)
		}
	}
	a.forgetBelow(below)
	f.requestFrom = below.issuedMs()
	return more, nil
}

// forgetBelow moves the start of all homes up to a place, and drops older homes without valid
// entries.
func (a *requestApplier) forgetBelow(at requestAt) {
	kept := a.st.homes[:0]
	for i, h := range a.st.homes {
		if bytes.Compare(h.from[:], at[:]) < 0 {
			h.from = at
		}
		if i > 0 && h.lastMs < at.issuedMs() {
			a.shape.gone.homes = append(a.shape.gone.homes, h)
			continue
		}
		kept = append(kept, h)
	}
	a.st.homes = kept
}
