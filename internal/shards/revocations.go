package shards

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
)

const (
	// revokePause is the first pause after a revocation that was not applied. It doubles.
	revokePause = 10 * time.Millisecond
	// precedenceTime is how long a revocation that has met a lock goes before new locks.
	precedenceTime = sweepEvery + sweepEvery/2
)

// startRevoking begins to revoke the due leases of a shard that this node leads. It does not wait for the
// turn of sweeps, so no backlog delays it.
func (s *sweeper) startRevoking(ctx context.Context, r *raftnode.Replica, m Machine, grace *leaseGrace) {
	nowMs := r.NowMs() // goes with sinceMs: a later time might follow a pause
	sinceMs := grace.note(r.Status().Term, time.Now(), nowMs)
	if _, has := m.Keyspace(); has.GetLeases() == 0 {
		return
	}
	if _, already := s.revoking.LoadOrStore(r.ID(), true); already {
		return
	}
	s.wg.Go(func() {
		defer s.revoking.Delete(r.ID())
		backoff := task.Backoff{First: revokePause, Max: sweepEvery / 2}
		for pause := backoff.Next(); pause < backoff.Max; {
			command, due := m.RevokeCommand(nowMs, sinceMs)
			if !due {
				return
			}
			if s.revoke(ctx, r, command) {
				continue
			}
			if !task.Pause(ctx, pause) {
				return
			}
			pause = backoff.Next()
		}
	})
}

// revoke proposes revocations, and reports whether a lease has ended.
func (s *sweeper) revoke(ctx context.Context, r *raftnode.Replica, c *kvpb.Command) bool {
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()
	data, err := proto.Marshal(c)
	if err == nil {
		command := kv.EntryCommand{Data: data, Versions: uint32(len(c.Txns)), Format: kv.EntryFormat3}
		if s.level() >= kv.Level4 {
			command.Format = kv.EntryFormat4
		}
		data, err = r.ProposeCommand(ctx, command, 0)
		if err == nil {
			s.revocations.observe(r, &proposal.Proposal{EntryCommand: command}, data)
		}
	}
	var result kvpb.Result
	if err == nil {
		err = proto.Unmarshal(data, &result)
	}
	if err != nil {
		s.log.Debug("leases were not revoked", "shard", r.ID().Shard, "err", err)
	}
	return slices.ContainsFunc(result.Txns, func(t *kvpb.TxnResult) bool { return len(t.Ops) > 0 && t.Ops[0].Found })
}

// revocations lets the revocation of a lease go before new locks on its keys. It has to wait for the locks
// that stand, because a write that one of the keys fences may still commit. But fenced writes that follow
// each other closely would keep the lease alive for ever. A new leader finds that out again.
type revocations struct {
	until atomic.Pointer[time.Time] // of the latest one

	mu      sync.Mutex
	waiting map[leaseOf]revocation
}

type leaseOf struct {
	shard kv.ShardID
	id    int64
}

// revocation is one that has met a lock.
type revocation struct {
	keys  [][]byte // of the lease, ascending
	lock  *kvpb.Attempt
	until time.Time
}

// any reports whether a revocation may be waiting. It is cheap.
func (w *revocations) any() bool {
	until := w.until.Load()
	return until != nil && time.Now().Before(*until)
}

// refuseLock returns the answer to a lock that would be in the way of a revocation, nil for any other
// proposal.
func (w *revocations) refuseLock(shard kv.ShardID, p *proposal.Proposal) *kvpb.Result {
	if !w.any() || firstField(p.Data) != uint64(kvpb.CommandKind_COMMAND_LOCK) || p.Command() == nil {
		return nil
	}
	lock := w.before(shard, p.Command().Attempt, time.Now())
	if lock == nil {
		return nil
	}
	return &kvpb.Result{Status: kvpb.Status_STATUS_LOCKED, Detail: "the lease of a key is being revoked", Attempt: lock}
}

// observe records whether the revocations of an applied proposal have met a lock.
func (w *revocations) observe(r *raftnode.Replica, p *proposal.Proposal, answer []byte) {
	locked := firstField(answer) == uint64(kvpb.Status_STATUS_LOCKED)
	if p.Format < kv.EntryFormat3 || !locked && !w.any() {
		return
	}
	var result kvpb.Result
	if proto.Unmarshal(answer, &result) != nil {
		return
	}
	for _, txn := range p.Command().GetTxns() {
		if len(txn.Then) == 0 || txn.Then[0].Kind != kvpb.OpKind_OP_REVOKE {
			continue
		}
		lease, met := leaseOf{r.ID().Shard, txn.Then[0].Lease}, revocation{}
		if m, ok := r.Machine().(Machine); ok && locked {
			for _, l := range m.Read(&kvpb.ReadRequest{Leases: &kvpb.LeaseQuery{Id: lease.id, Keys: true}}).Leases {
				met = revocation{l.Keys, result.Attempt, time.Now().Add(precedenceTime)}
			}
		}
		w.note(lease, met)
	}
}

// firstField returns the kind of an encoded command or the status of a result, without decoding the rest.
func firstField(encoded []byte) uint64 {
	number, kind, n := protowire.ConsumeTag(encoded)
	if n < 0 || number != 1 || kind != protowire.VarintType {
		return 0
	}
	value, _ := protowire.ConsumeVarint(encoded[n:])
	return value
}

// note records that the revocation of a lease has met a lock, or with the zero value that it has not.
func (w *revocations) note(lease leaseOf, met revocation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting == nil {
		w.waiting = map[leaseOf]revocation{}
	}
	if w.waiting[lease] = met; met.lock == nil {
		delete(w.waiting, lease)
	} else {
		w.until.Store(&met.until)
	}
}

// before returns the lock for which a revocation waits that goes before an attempt, nil if none does. The
// attempt that holds this lock may repeat its command.
func (w *revocations) before(shard kv.ShardID, attempt *kvpb.Attempt, now time.Time) *kvpb.Attempt {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.waiting, func(_ leaseOf, r revocation) bool { return now.After(r.until) })
	for lease, r := range w.waiting {
		if lease.shard == shard && !proto.Equal(r.lock.Id, attempt.GetId()) && slices.ContainsFunc(attempt.GetKeys(), func(k *kvpb.LockedKey) bool {
			i, found := slices.BinarySearchFunc(r.keys, k.Key, bytes.Compare)
			return found || i < len(r.keys) && bytes.Compare(r.keys[i], k.EndKey) < 0
		}) {
			return r.lock
		}
	}
	return nil
}
