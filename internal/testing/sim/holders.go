package sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// This file has clients that hold locks (C12). A holder writes the version of its lock into the
// lock's data, under its fence. It pauses at random, also for longer than the lock lasts, and it does
// not stop when it has lost the lock.

// lockLasts is the time to live of a lock.
const lockLasts = 2 * time.Second

// fencedWrite is a write of a lock's data, as its writer or the next one saw it.
type fencedWrite struct {
	key            string
	version, fence uint64
}

// fencedWrites is their history. The values of locks name the requests that create them.
type fencedWrites struct {
	mu      sync.Mutex
	list    []fencedWrite
	refused map[string]bool // requests that were refused their lock
	created map[string]bool // locks that watchers have seen
}

// refuse and create record what became of the request of a lock.
func (f *fencedWrites) refuse(request string) { f.note(&f.refused, request) }
func (f *fencedWrites) create(request string) { f.note(&f.created, request) }

func (f *fencedWrites) note(set *map[string]bool, request string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if *set == nil {
		*set = map[string]bool{}
	}
	(*set)[request] = true
}

// late reports locks that were created by requests that were refused them (C12).
func (f *fencedWrites) late() (wrong []string) {
	for request := range f.refused {
		if f.created[request] {
			wrong = append(wrong, fmt.Sprintf("C12: %s was refused a lock, and has created it", request))
		}
	}
	return wrong
}

func (f *fencedWrites) add(key string, version, fence uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.list = append(f.list, fencedWrite{key, version, fence})
}

// hold acquires a lock and writes its data, which lie in the lock's shard or in the next one.
func (cl *client) hold() {
	shard := cl.rng.IntN(cl.c.config.Shards)
	lock := []byte(fmt.Sprintf("s%02d/lock", shard))
	data := fmt.Sprintf("s%02d/locked%d", (shard+cl.rng.IntN(2))%cl.c.config.Shards, shard)
	cl.count++
	request := fmt.Sprintf("c%d-%d", cl.id, cl.count)
	put := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: lock, Value: []byte(request), TtlMs: lockLasts.Milliseconds()}
	ask := cl.ask
	if cl.rng.IntN(3) > 0 {
		ask = cl.await
	}
	written, err := ask(&kvpb.Txn{Guards: []*kvpb.Guard{{Key: lock, Kind: kvpb.GuardKind_GUARD_ABSENT}}, Then: []*kvpb.Op{put}})
	if err == nil && !written.Result.Succeeded {
		cl.h.fenced.refuse(request)
	}
	if err != nil || !written.Result.Succeeded {
		return
	}
	version := written.Result.Version
	fence := []*kvpb.Guard{{Key: lock, Kind: kvpb.GuardKind_GUARD_VERSION_EQ, Versions: []uint64{version}, Fence: true}}
	for range 4 + cl.rng.IntN(12) {
		if cl.rng.IntN(6) == 0 {
			time.Sleep(time.Duration(cl.rng.Int64N(2 * int64(lockLasts))))
		}
		if cl.rng.IntN(3) == 0 {
			_, _ = cl.ask(&kvpb.Txn{Guards: fence, Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_TOUCH, Key: lock, TtlMs: lockLasts.Milliseconds()}}})
			continue
		}
		cl.writeLocked(fence, data, version)
	}
	if cl.rng.IntN(2) == 0 {
		_, _ = cl.ask(&kvpb.Txn{Guards: fence, Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_DELETE, Key: lock}}})
	}
}

// await sends a transaction that waits for its lock, to one node after another under the same id.
func (cl *client) await(txn *kvpb.Txn) (written kv.Written, err error) {
	id, wait := &kvpb.RequestID{Hi: cl.rng.Uint64(), Lo: cl.rng.Uint64()}, time.Duration(cl.rng.Int64N(int64(3*lockLasts)))
	for range 3 {
		n, running, epoch := cl.target()
		if n == nil {
			return written, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "no node runs")
		}
		ctx, cancel := context.WithTimeout(context.Background(), wait+2*time.Second)
		written, err = running.Router().TxnWait(ctx, txn, n.issue(id), 0, wait, func() error { return nil })
		cancel()
		if n.crashedSince(epoch) {
			err = kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "the node crashed")
		}
		if err == nil {
			break
		}
	}
	return written, err
}

// writeLocked writes a lock's version into its data, and records what was there before.
func (cl *client) writeLocked(fence []*kvpb.Guard, data string, version uint64) {
	written, err := cl.ask(&kvpb.Txn{Guards: fence, Then: []*kvpb.Op{
		{Kind: kvpb.OpKind_OP_GET, Key: []byte(data)},
		{Kind: kvpb.OpKind_OP_PUT, Key: []byte(data), Value: strconv.AppendUint(nil, version, 10)},
	}})
	if err != nil || !written.Result.Succeeded {
		return
	}
	cl.h.fenced.add(data, written.Result.Version, version)
	if item := written.Result.Ops[0].Item; item != nil {
		before, _ := strconv.ParseUint(string(item.Value), 10, 64)
		cl.h.fenced.add(data, item.Version, before)
	}
}

// checkFences reports writes of an earlier holder of a lock that follow one of a later holder (C12).
func checkFences(writes []fencedWrite) (wrong []string) {
	slices.SortFunc(writes, func(a, b fencedWrite) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.version, b.version))
	})
	for i := 1; i < len(writes); i++ {
		if a, b := writes[i-1], writes[i]; a.key == b.key && a.fence > b.fence {
			wrong = append(wrong, fmt.Sprintf("C12: %s was written at %d under version %d of its lock, after a write at %d under version %d",
				a.key, b.version, b.fence, a.version, a.fence))
		}
	}
	return wrong[:min(len(wrong), violationsMax)]
}
