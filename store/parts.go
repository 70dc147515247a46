package store

import (
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A request of independent transactions reaches shards in parts, one for each shard that owns
// some of its keys. When it is sent again, shards may have been split or merged, and the parts
// may be different. So each transaction is remembered by the request's id and its number in the
// whole: a part answers from memory what was applied as part of another, and applies the rest.
//
// The newly applied transactions of a part are one record. Its id consists of the request's and
// of the smallest number in it. No two records of a request contain the same transaction,
// regardless of the shards that wrote them, so their ids differ and may meet in a merge. And a
// record that contains number n has an id made of n or less, so all records can be found.

// partOf returns the id of the record whose smallest number is given. The ids of all records of
// a request share their first half.
func partOf(q *kvpb.RequestID, ordinal uint32) *kvpb.RequestID {
	return &kvpb.RequestID{
		Hi:       mix(q.Hi ^ mix(q.Lo^0xa0761d6478bd642f)),
		Lo:       mix(q.Lo^mix(q.Hi^0xe7037ed1a0b428db)) + uint64(ordinal),
		IssuedMs: q.IssuedMs, Fingerprint: q.Fingerprint,
	}
}

// part applies a command with ordinals.
func (a *applier) part(c *kvpb.Command, version kv.Version) ([]byte, error) {
	res := &kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: make([]*kvpb.TxnResult, len(c.Txns))}
	missing, refusal, err := a.requests.rememberedResults(c, res.Txns)
	switch {
	case err != nil:
		return nil, err
	case refusal != nil:
		return encodeResult(refusal)
	case missing == 0:
		res.Replayed = true
		return encodeResult(res)
	}
	if refusal := a.requests.refuseIssued(c.Request); refusal != nil {
		return encodeResult(refusal)
	}
	if !a.ownsAll(c) {
		return encodeResult(a.wrongShard())
	}
	if lock, err := a.locks.lockedFor(c.Txns); lock != nil || err != nil {
		return encodeOr(lockedResult(lock), err)
	}
	fresh := &kvpb.Result{Status: kvpb.Status_STATUS_OK}
	budget := newBudget()
	for i, t := range c.Txns {
		if res.Txns[i] != nil {
			continue
		}
		if res.Txns[i], err = a.txns.transaction(t, version+kv.Version(i), &budget); err != nil {
			return nil, err
		}
		fresh.Txns = append(fresh.Txns, res.Txns[i])
		fresh.Ordinals = append(fresh.Ordinals, c.Ordinals[i])
	}
	encoded, err := encodeResult(fresh)
	if err != nil {
		return nil, err
	}
	a.requests.remember(partOf(c.Request, fresh.Ordinals[0]), encoded)
	return encodeResult(res)
}

// rememberedResults fills in the results of those transactions of a part that are remembered and counts
// the others. A refusal means that the id belongs to another request.
func (a *requestApplier) rememberedResults(c *kvpb.Command, results []*kvpb.TxnResult) (missing int, refusal *kvpb.Result, err error) {
	missing = len(results)
	if a.known.excludes(idOf(partOf(c.Request, 0))) {
		return missing, nil, nil
	}
	at := make(map[uint32]int, len(c.Ordinals))
	for i, o := range c.Ordinals {
		at[o] = i
	}
	for o := uint32(0); o <= c.Ordinals[len(c.Ordinals)-1]; o++ {
		record, found, used, err := a.lookUpRequest(partOf(c.Request, o))
		switch {
		case err != nil:
			return 0, nil, err
		case used:
			return 0, requestMismatch(), nil
		case !found:
			continue
		}
		var res kvpb.Result
		if err := proto.Unmarshal(record, &res); err != nil || len(res.Ordinals) != len(res.Txns) {
			return 0, nil, errChecksum
		}
		for i, o := range res.Ordinals {
			if place, asked := at[o]; asked && results[place] == nil {
				res.Txns[i].Replayed = true
				results[place] = res.Txns[i]
				missing--
			}
		}
	}
	return missing, nil, nil
}

func requestTooOld(nowMs int64) *kvpb.Result {
	return &kvpb.Result{
		NowMs:  nowMs,
		Status: kvpb.Status_STATUS_REQUEST_TOO_OLD,
		Detail: "the request was issued before the window of remembered ids",
	}
}

func requestMismatch() *kvpb.Result {
	return &kvpb.Result{
		Status: kvpb.Status_STATUS_REQUEST_MISMATCH,
		Detail: "the request id was used with another content",
	}
}
