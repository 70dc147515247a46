package load

import (
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Rates is the load on a key or on a set of keys, per second.
type Rates struct {
	Reads, Writes float64
	Bytes         float64 // of values that were read or written, with their keys
	Conflicts     float64 // false conditions, and requests that met a transaction's lock
}

// Operations returns the rate of all requests.
func (r Rates) Operations() float64 { return r.Reads + r.Writes + r.Conflicts }

func (r *Rates) add(other Rates, factor float64) {
	r.Reads += other.Reads * factor
	r.Writes += other.Writes * factor
	r.Bytes += other.Bytes * factor
	r.Conflicts += other.Conflicts * factor
}

// act is what a request did with a key.
type act uint8

const (
	actRead act = iota
	actWrite
	actConflict
)

// use is one thing that a request did with a key, or with the range that begins at it.
type use struct {
	key    []byte
	act    act
	ranged bool
	bytes  int
	items  int // that a scan returned
}

func itemBytes(items ...*kvpb.Item) (n int) {
	for _, item := range items {
		n += len(item.GetKey()) + len(item.GetValue())
	}
	return n
}

func usesOfRead(req *kvpb.ReadRequest, resp *kvpb.ReadResponse) []use {
	if resp.Lock != nil {
		return usesOfLock(resp.Lock)
	}
	if resp.Status != kvpb.Status_STATUS_OK {
		return nil
	}
	uses := make([]use, 0, len(req.Gets)+1)
	for i, key := range req.Gets {
		uses = append(uses, use{key: key, bytes: len(key) + len(at(resp.Gets, i).GetItem().GetValue())})
	}
	if req.Scan != nil {
		uses = append(uses, use{key: req.Scan.Start, ranged: true, bytes: itemBytes(resp.Items...), items: len(resp.Items)})
	}
	return uses
}

// usesOfLock returns the conflict with a lock that was in a request's way.
func usesOfLock(lock *kvpb.Attempt) []use {
	k := at(lock.GetKeys(), 0)
	if k == nil {
		return nil
	}
	return []use{{key: k.Key, act: actConflict, ranged: len(k.EndKey) > 0}}
}

// usesOfCommand returns what a command did. All keys of a transaction over several shards count at
// the shard that decides it, because only that shard knows which branch ran.
func usesOfCommand(c *kvpb.Command, result *kvpb.Result) (uses []use) {
	if result.Status == kvpb.Status_STATUS_LOCKED {
		return usesOfLock(result.Attempt)
	}
	for i, txn := range c.Txns {
		switch r := at(result.Txns, i); r.GetStatus() {
		case kvpb.Status_STATUS_OK:
			uses = appendBranch(uses, txn, r.Succeeded, r.Ops)
		case kvpb.Status_STATUS_CONDITION_FAILED:
			uses = appendConflict(uses, at(txn.Guards, int(r.FailedGuard)))
		}
	}
	return uses
}

func appendConflict(uses []use, g *kvpb.Guard) []use {
	return append(uses, use{key: g.GetKey(), act: actConflict, ranged: len(g.GetEndKey()) > 0})
}

// appendBranch appends the operations of the branch that ran. If that is the else branch, the result
// does not name the false condition, so each condition counts as a conflict.
func appendBranch(uses []use, txn *kvpb.Txn, succeeded bool, results []*kvpb.OpResult) []use {
	ops := txn.GetThen()
	if !succeeded {
		ops = txn.GetOtherwise()
		for _, g := range txn.GetGuards() {
			uses = appendConflict(uses, g)
		}
	}
	for i, op := range ops {
		r := at(results, i)
		if op.Read {
			uses = append(uses, use{key: op.Key, ranged: len(op.EndKey) > 0, bytes: itemBytes(r.GetRead().GetItems()...)})
		}
		switch op.Kind {
		case kvpb.OpKind_OP_TXN:
			uses = appendBranch(uses, op.Txn, r.GetSucceeded(), r.GetOps())
		case kvpb.OpKind_OP_READABLE:
		case kvpb.OpKind_OP_GET:
			uses = append(uses, use{key: op.Key, bytes: len(op.Key) + len(r.GetItem().GetValue())})
		case kvpb.OpKind_OP_DELETE_RANGE, kvpb.OpKind_OP_GRANT, kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE, kvpb.OpKind_OP_COMPACT:
			uses = append(uses, use{key: op.Key, act: actWrite, ranged: true})
		default:
			uses = append(uses, use{key: op.Key, act: actWrite, bytes: len(op.Key) + len(op.Value)})
		}
	}
	return uses
}

// at returns an element of a list of messages, nil if the list is shorter.
func at[T any](list []*T, i int) *T {
	if i < len(list) {
		return list[i]
	}
	return nil
}
