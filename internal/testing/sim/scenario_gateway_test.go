package sim

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router"
)

func init() {
	scenarios = append(scenarios, scenario{"fenced-batches-through-the-gateway", Config{Shards: 2, Groups: 1}, fencedBatches})
}

// sendBatch sends a batch through a gateway of a node, as an edge would.
func sendBatch(r *router.Router, txns []*kvpb.Txn, w gateway.Write) ([]kv.BatchResult, error) {
	var req gateway.Request
	gateway.New(gateway.Options{Data: r}).Begin(context.Background(), &req, gateway.Info{Need: gateway.NeedKeys, Started: time.Now()})
	defer req.End("", "")
	if err := req.Admit("", nil); err != nil {
		return nil, err
	}
	req.Start(0)
	results, err := req.Batch(txns, w)
	for _, result := range results {
		err = errors.Join(err, result.Err)
	}
	return results, err
}

// fencedBatches: a batch under a lock takes several transactions. Its node crashes at one point after
// another, and the client sends it again to the next node. Each operation is applied once, and none
// after the lock is lost.
func fencedBatches(s *stage) {
	const lock, left, right, rounds = leftKeys + "lock", leftKeys + "count", rightKeys + "count", 8
	add := func(key string, guards ...*kvpb.Guard) *kvpb.Txn {
		return &kvpb.Txn{Guards: guards, Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_ADD, Key: []byte(key), Delta: 1}}}
	}
	never := &kvpb.Guard{Key: []byte(rightKeys + "missing"), Kind: kvpb.GuardKind_GUARD_EXISTS}
	batch := []*kvpb.Txn{add(left), add(string(never.Key), never), add(right), add(left)}
	w := gateway.Write{Fingerprint: 1, Fences: []*kvpb.Guard{gateway.Fence([]byte(lock), kv.Version(s.mustApply(putFor(lock, 0)).GetVersion()))}}
	interrupted := 0
	for round := range rounds {
		w.Key = strconv.Itoa(round)
		victim, next := s.nodes[round%3], s.nodes[(round+1)%3]
		first, via := make(chan error), victim.server().Router()
		go func() {
			_, err := sendBatch(via, batch, w)
			first <- err
		}()
		time.Sleep(time.Millisecond << round)
		victim.Crash(simnet.Killed, 100, nil)
		if <-first != nil {
			interrupted++
		}
		s.must("batch "+w.Key, next, func(_ context.Context, r *router.Router) error {
			results, err := sendBatch(r, batch, w)
			if err == nil && results[1].Written.Result.Status != kvpb.Status_STATUS_CONDITION_FAILED {
				s.watch.violation("batch %s: a false condition was answered with %v", w.Key, results[1].Written.Result)
			}
			return err
		})
		if err := errors.Join(victim.Start(), s.AwaitWhole(time.Minute)); err != nil {
			s.watch.violation("after batch %s: %v", w.Key, err)
			return
		}
	}
	if interrupted == 0 {
		s.watch.violation("no crash has interrupted a batch")
	}

	s.mustApply(putFor(lock, 0)) // another holder
	w.Key = "late"
	s.must("a batch without the lock", s.nodes[0], func(_ context.Context, r *router.Router) error {
		results, err := sendBatch(r, batch, w)
		if len(results) > 0 && !slices.ContainsFunc(results, func(r kv.BatchResult) bool { return kv.CodeOf(r.Err) != kv.CodeFenceLost }) {
			return nil
		}
		return errors.Join(errors.New("not every operation has lost its fence"), err)
	})
	for key, want := range map[string]int{left: 2 * rounds, right: rounds} {
		got := s.mustApply(&kvpb.Op{Kind: kvpb.OpKind_OP_GET, Key: []byte(key)}).GetOps()
		if len(got) != 1 || string(got[0].Item.GetValue()) != strconv.Itoa(want) {
			s.watch.violation("%s is %v, want %d", key, got, want)
		}
	}
}
