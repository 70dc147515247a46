package router

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// coordinatorTimeout is how long a node waits for a coordinator's answer before it takes
	// the coordinator for dead.
	coordinatorTimeout = time.Second
	// resolveTimeout bounds one search for the end of an attempt.
	resolveTimeout = 10 * time.Second
	// resolvePause is how often at most a node asks about one attempt.
	resolvePause = 50 * time.Millisecond
)

// lockCause is the cause of an error: a transaction over several shards has locked a key.
type lockCause struct{ lock *kvpb.Attempt }

func (*lockCause) Error() string { return "a transaction over several shards has locked a key" }

// lockedError returns the error for STATUS_LOCKED.
func lockedError(op Op, shard kv.ShardID, lock *kvpb.Attempt) *kv.Error {
	cause := &lockCause{lock}
	e := statusError(op, shard, kvpb.Status_STATUS_LOCKED, cause.Error())
	e.Cause = cause
	return e
}

// lockIn returns the lock that caused err, nil if none did.
func lockIn(err error) *kvpb.Attempt {
	var cause *lockCause
	if errors.As(err, &cause) {
		return cause.lock
	}
	return nil
}

// attemptID is the id of an attempt at a transaction over several shards.
type attemptID struct{ hi, lo uint64 }

func attemptOf(id *kvpb.RequestID) attemptID { return attemptID{id.GetHi(), id.GetLo()} }

// Resolve finds out in the background what became of attempts at transactions over several
// shards, and removes their locks. An attempt whose coordinator still runs it is left alone. The
// leader of a shard calls it for locks that are old.
func (r *Router) Resolve(locks []*kvpb.Attempt) {
	for _, lock := range locks {
		r.resolveSoon(lock)
	}
}

// resolveSoon is Resolve for one attempt. It does nothing if this node is resolving the attempt
// already, or too many others.
func (r *Router) resolveSoon(lock *kvpb.Attempt) {
	r.resolving.during(&r.background, attemptOf(lock.Id), resolveTimeout, func(ctx context.Context) {
		if r.coordinated(ctx, lock) {
			_ = r.sleep(ctx, resolvePause) // waiting requests ask again
			return
		}
		if err := r.endAttempt(ctx, lock, lock.Keys); err != nil {
			r.log.Debug("a transaction over several shards cannot be resolved yet", "err", err)
			return
		}
		if h := r.hooks.Recovered; h != nil {
			h()
		}
	})
}

// coordinated reports whether the coordinator of an attempt says that it still runs it.
func (r *Router) coordinated(ctx context.Context, lock *kvpb.Attempt) bool {
	if kv.NodeID(lock.Coordinator) == r.self {
		return r.running.has(attemptOf(lock.Id))
	}
	req, err := proto.Marshal(&routerpb.AskAttempt{Hi: lock.Id.GetHi(), Lo: lock.Id.GetLo()})
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, coordinatorTimeout)
	defer cancel()
	answer, err := r.peers.Call(ctx, kv.NodeID(lock.Coordinator), methodAttempt, req)
	var state routerpb.AttemptState
	return err == nil && proto.Unmarshal(answer, &state) == nil && state.Running
}

// handleAttempt serves AskAttempt.
func (r *Router) handleAttempt(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	var msg routerpb.AskAttempt
	if err := proto.Unmarshal(req, &msg); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "question about an attempt: %w", err))
		return
	}
	reply(proto.Marshal(&routerpb.AttemptState{Running: r.running.has(attemptID{msg.Hi, msg.Lo})}))
}

// endAttempt asks the shard of an attempt's anchor what it has decided, which ends an undecided
// attempt, and removes the attempt's locks. keys are those that are known to be locked.
func (r *Router) endAttempt(ctx context.Context, attempt *kvpb.Attempt, keys []*kvpb.LockedKey) error {
	decision, err := r.askDecision(ctx, attempt)
	if err != nil {
		return err
	}
	return r.unlock(ctx, attempt, decision, keys)
}

// askDecision returns what was decided about an attempt, nil if it never commits.
func (r *Router) askDecision(ctx context.Context, attempt *kvpb.Attempt) (*kvpb.Attempt, error) {
	c, err := newStep(kvpb.CommandKind_COMMAND_DECIDE, &kvpb.Attempt{Id: attempt.Id, Anchor: attempt.Anchor}, newestLock(attempt.Keys))
	if err != nil {
		return nil, err
	}
	c.keys = extent{first: attempt.Anchor, last: attempt.Anchor}
	a := attempts{r: r, op: OpWrite}
	result, _, err := r.write(ctx, &a, c)
	if err != nil {
		return nil, err
	}
	return result.Attempt, nil
}

// unlock writes what was decided about the keys of an attempt and removes their locks. It may be
// repeated, by any node.
func (r *Router) unlock(ctx context.Context, attempt, decision *kvpb.Attempt, keys []*kvpb.LockedKey) error {
	// The attempt may have locked a key twice, because a copy of LOCK came late. So the locks that the
	// decision names go first, and the others in commands of their own.
	for _, left := range [...][]*kvpb.LockedKey{decision.GetKeys(), undecidedKeys(decision, keys)} {
		for len(left) > 0 {
			again, err := r.perShard(left, false, func(part []*kvpb.LockedKey) error {
				return r.unlockShard(ctx, attempt, kv.Version(decision.GetVersion()), part)
			})
			if err != nil {
				return err
			}
			left = again
		}
	}
	return nil
}

func (r *Router) unlockShard(ctx context.Context, attempt *kvpb.Attempt, version kv.Version, keys []*kvpb.LockedKey) error {
	c, err := newStep(kvpb.CommandKind_COMMAND_UNLOCK, &kvpb.Attempt{
		Id: attempt.Id, Anchor: attempt.Anchor, Version: uint64(version), Keys: keys,
	}, max(version, newestLock(keys)))
	if err != nil {
		return err
	}
	a := attempts{r: r, op: OpWrite}
	_, _, err = r.write(ctx, &a, c)
	return err
}

// newestLock returns the greatest version of some locks. Commands that end an attempt are proposed
// above it. A node whose disk is nearly full accepts those, and refuses new locks.
func newestLock(keys []*kvpb.LockedKey) (newest kv.Version) {
	for _, k := range keys {
		newest = max(newest, kv.Version(k.Lock))
	}
	return newest
}

// undecidedKeys returns the locks that a decision does not name, as unchanged.
func undecidedKeys(decision *kvpb.Attempt, locked []*kvpb.LockedKey) (out []*kvpb.LockedKey) {
	type lock struct {
		key     string
		version uint64
	}
	decided := map[lock]bool{}
	for _, k := range decision.GetKeys() {
		decided[lock{string(k.Key), k.Lock}] = true
	}
	for _, k := range locked {
		if !decided[lock{string(k.Key), k.Lock}] {
			out = append(out, &kvpb.LockedKey{Key: k.Key, Lock: k.Lock})
		}
	}
	return out
}

// Forgettable returns those of a shard's decisions whose locks are all gone, so that the shard
// may forget them. The leader of the shard calls it. One read of each other shard covers all
// decisions.
func (r *Router) Forgettable(ctx context.Context, decisions []*kvpb.Attempt) []*kvpb.Attempt {
	var keys []*kvpb.LockedKey
	var of []int // the decision that each key belongs to
	for i, d := range decisions {
		for _, k := range d.Keys {
			keys, of = append(keys, k), append(of, i)
		}
	}
	stands := make([]bool, len(decisions))
	var mu sync.Mutex
	p := places{r: r}
	groups := group(len(keys), len(keys), func(i int) int { n, _ := p.of(keys[i].Key); return n })
	r.parallel(len(groups), func(g int) {
		gone := r.oldestLock(ctx, keys[groups[g][0]].Key)
		mu.Lock()
		defer mu.Unlock()
		for _, i := range groups[g] {
			stands[of[i]] = stands[of[i]] || !gone(keys[i])
		}
	})
	var out []*kvpb.Attempt
	for i, d := range decisions {
		if !stands[i] {
			out = append(out, &kvpb.Attempt{Id: d.Id, Anchor: d.Anchor})
		}
	}
	return out
}

// oldestLock reads the shard that owns key, and returns a function that reports whether a lock
// is certainly gone.
func (r *Router) oldestLock(ctx context.Context, key []byte) (gone func(*kvpb.LockedKey) bool) {
	for a := (attempts{r: r, op: OpRead}); ; {
		d, err := r.locate(key, kv.OutcomeNone)
		if err == nil {
			var resp *kvpb.ReadResponse
			if resp, _, err = r.readLinearizable(ctx, &a, d, &kvpb.ReadRequest{}, kv.ReadOptions{}); err == nil {
				return func(k *kvpb.LockedKey) bool {
					return resp.Descriptor_ != nil && owns(resp.Descriptor_, k.Key) && (resp.Locked == 0 || resp.Locked > k.Lock)
				}
			}
		}
		if a.again(ctx, err) != nil {
			return func(*kvpb.LockedKey) bool { return false }
		}
	}
}
