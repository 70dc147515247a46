package shards

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/router"
)

// expirer implements router.Expirer. The sweeper deletes keys in the order of their expiry, and falls
// behind after an outage or when many keys expire together. Then a request that would find an overdue
// key first has the shard delete it. So expiry stays an entry in the log (decision 0007), and requests
// for other keys do not wait.
type expirer struct {
	host  *raftnode.Host
	local router.Local
	level func() kv.Level
	now   func() time.Time

	start  time.Time // monotonic
	shards sync.Map  // kv.ShardID → *shardExpiry
}

// shardExpiry is what the expirer knows about one shard.
type shardExpiry struct {
	clearUntil atomic.Int64  // no key is overdue before this time.Duration since start
	turn       chan struct{} // held by the request that works off the shard's backlog

	// late counts the proposals that write keys which have expired already, and awaited those of them
	// that are known to be applied.
	late, awaited atomic.Uint64
}

// Expirer returns what deletes overdue keys before a request would find them.
func (l Local) Expirer() router.Expirer { return l.expirer }

func (e *expirer) of(shard kv.ShardID) *shardExpiry {
	if s, ok := e.shards.Load(shard); ok {
		return s.(*shardExpiry)
	}
	for other := range e.shards.Range {
		if _, ok := e.host.Replica(other.(kv.ShardID)); !ok {
			e.shards.Delete(other)
		}
	}
	s, _ := e.shards.LoadOrStore(shard, &shardExpiry{turn: make(chan struct{}, 1)})
	return s.(*shardExpiry)
}

// expiring is one request on its way to a replica that may have overdue keys.
type expiring struct {
	*expirer
	state   *shardExpiry
	replica *raftnode.Replica
	machine Machine
	delay   time.Duration // for which the request may find a key after its expiry
}

// begin returns nil if the shard is known to have no key that has expired more than delay ago.
func (e *expirer) begin(shard kv.ShardID, delay time.Duration) *expiring {
	s := e.of(shard)
	if time.Since(e.start)+kv.ExpiryDelayMax-delay < time.Duration(s.clearUntil.Load()) {
		return nil
	}
	if r, ok := e.host.Replica(shard); ok {
		if m, ok := r.Machine().(Machine); ok {
			return &expiring{e, s, r, m, delay}
		}
	}
	return nil
}

// BeforeWrite implements router.Expirer. It leaves the work to Local.Submit, which the router calls next.
func (e *expirer) BeforeWrite(context.Context, kv.ShardID, kv.EntryCommand) error { return nil }

// expireFor has the shard delete the overdue keys that a proposal would find.
func (e *expirer) expireFor(ctx context.Context, shard kv.ShardID, p *proposal.Proposal) error {
	delay := kv.ExpiryDelayMax
	if p.Format >= kv.EntryFormat3 && slices.ContainsFunc(p.Command().GetTxns(), kv.KeepsExpiry) {
		delay = 0 // or the window of a rate limiter would last up to a second longer
	}
	x := e.begin(shard, delay)
	if x == nil {
		return nil
	}
	c := p.Command()
	if c.GetKind() == kvpb.CommandKind_COMMAND_UNLOCK {
		x.noteUnlock(c.Attempt)
		return nil
	}
	if status := x.replica.Status(); !status.LeaderReady {
		if status.Role != kv.RoleLeader {
			return nil // the proposal is refused
		}
		// A new leader may not have applied its log yet.
		if err := x.replica.ReadIndex(ctx); err != nil {
			return notExpired(shard, err)
		}
	}
	// An empty sweep is applied after the proposals that are on their way.
	for n := x.state.late.Load(); n != x.state.awaited.Load(); n = x.state.late.Load() {
		if _, err := x.sweep(ctx, &kvpb.SweepArgs{}); err != nil {
			return notExpired(shard, err)
		}
		x.state.awaited.Store(n)
	}
	return x.expire(ctx, func(beforeMs int64) ([][]byte, bool, error) {
		if c == nil {
			return nil, false, nil // the shard refuses it
		}
		keys, ranged := keysOfCommand(c)
		keys, err := x.machine.Expired(keys, beforeMs)
		return keys, ranged, err
	})
}

// noteUnlock counts a transaction over several shards that ends after its keys have expired, as after
// an outage. The commands that follow it in the log would find these keys.
func (x *expiring) noteUnlock(attempt *kvpb.Attempt) {
	nowMs := max(x.replica.NowMs(), x.now().UnixMilli())
	if slices.ContainsFunc(attempt.GetKeys(), func(k *kvpb.LockedKey) bool {
		return k.Item.GetExpiresMs() != 0 && k.Item.GetExpiresMs() <= nowMs
	}) {
		x.state.late.Add(1)
	}
}

// keysOfCommand returns the keys whose existence a command depends on, and whether it also depends on
// a range.
func keysOfCommand(c *kvpb.Command) (keys [][]byte, ranged bool) {
	for _, t := range c.Txns {
		for g := range kv.GuardsOf(t) {
			keys, ranged = append(keys, g.Key), ranged || g.Kind == kvpb.GuardKind_GUARD_UNCHANGED
		}
		for op := range kv.OpsOf(t) {
			keys = append(keys, op.Key)
		}
	}
	if c.Kind == kvpb.CommandKind_COMMAND_LOCK {
		for _, k := range c.Attempt.GetKeys() {
			keys, ranged = append(keys, k.Key), ranged || len(k.EndKey) > 0 && !k.All
		}
	}
	return keys, ranged
}

// Read implements router.Expirer.
func (e *expirer) Read(ctx context.Context, shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	x := e.begin(shard, kv.ExpiryDelayMax)
	if x == nil || req.At != 0 { // the past does not change
		return e.local.Read(shard, req)
	}
	// Such a read asks for the shard's last version, at which a snapshot will read (Router.Cut).
	cut := req.ChangedSince == math.MaxUint64 && req.MinVersion == 0
	var answer *kvpb.ReadResponse // one without overdue keys
	err := x.expire(ctx, func(beforeMs int64) (keys [][]byte, ranged bool, _ error) {
		resp, err := e.local.Read(shard, req)
		if err != nil {
			return nil, false, err
		}
		note := func(item *kvpb.Item) {
			if ms := item.GetExpiresMs(); ms != 0 && ms <= beforeMs {
				keys = append(keys, item.Key)
			}
		}
		for _, g := range resp.Gets {
			note(g.Item)
		}
		for _, item := range resp.Items {
			note(item)
		}
		if ranged = cut || len(resp.CommonPrefixes) > 0; len(keys) == 0 && !ranged {
			answer = resp
		}
		return keys, ranged, nil
	})
	if answer != nil || err != nil {
		return answer, err
	}
	return e.local.Read(shard, req)
}

// finder returns a request's keys whose expiry is at or below a time. ranged means that the request may
// also depend on keys that it does not name.
type finder func(beforeMs int64) (keys [][]byte, ranged bool, err error)

// expire returns when the request finds no overdue key, or when only locked ones are left. It first
// deletes the request's own keys, which needs kv.Level3. If that is not enough, it works off the shard's
// backlog.
func (x *expiring) expire(ctx context.Context, find finder) error {
	shard := x.machine.Shard()
	for named, hasTurn := x.level() >= kv.Level3, false; ; named = false {
		nowMs, advances := x.replica.Time()
		if !advances {
			nowMs = x.now().UnixMilli()
		}
		keys, ranged, err := x.overdue(nowMs, find)
		if err != nil || len(keys) == 0 && !ranged {
			return nil // a replica that cannot read fails the request by itself
		}
		if leader, _ := x.replica.Leader(); leader != x.replica.ID().Node {
			return &kv.Error{Code: kv.CodeNotLeader, Outcome: kv.OutcomeNotApplied, Shard: shard, Leader: leader, Detail: "only the leader expires keys"}
		}
		if !advances {
			return notExpired(shard, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "the clocks of a majority are not known"))
		}
		args := &kvpb.SweepArgs{ExpireBeforeMs: nowMs}
		if named && !ranged {
			args.ExpireKeys = keys[:min(len(keys), kv.OpsMax)]
		} else if !hasTurn {
			select {
			case x.state.turn <- struct{}{}:
			case <-ctx.Done():
				return notExpired(shard, ctx.Err())
			}
			defer func() { <-x.state.turn }()
			hasTurn = true
			continue
		}
		more, err := x.sweep(ctx, args)
		if err != nil {
			return notExpired(shard, err)
		}
		if !more && args.ExpireKeys == nil {
			return nil
		}
	}
}

// overdue calls find if the shard has overdue keys. Otherwise it records for how long it will have none.
func (x *expiring) overdue(nowMs int64, find finder) (keys [][]byte, ranged bool, err error) {
	asked := time.Since(x.start)
	locked := kv.Version(x.machine.Read(&kvpb.ReadRequest{}).Locked)
	first, err := x.machine.FirstExpiry(nowMs)
	if err != nil {
		return nil, false, err
	}
	if beforeMs := nowMs - x.delay.Milliseconds(); first != 0 && first <= beforeMs {
		return find(beforeMs)
	}
	if first == 0 {
		first = nowMs // keys that are written from now on expire later
	}
	if locked != 0 {
		first = min(first, locked.Millis()) // but a transaction that was decided long ago may still write keys
	}
	x.state.clearUntil.Store(int64(asked + time.Duration(first-nowMs)*time.Millisecond + kv.ExpiryDelayMax))
	return nil, false, nil
}

// sweep has the shard apply a sweep, and reports whether more is due.
func (x *expiring) sweep(ctx context.Context, args *kvpb.SweepArgs) (more bool, err error) {
	command := kv.EntryCommand{Versions: 1}
	if args.ExpireKeys != nil {
		command.Format = kv.EntryFormat3
	}
	if command.Data, err = proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: args}); err != nil {
		return false, err
	}
	answer, err := x.replica.ProposeCommand(ctx, command, 0)
	if err != nil {
		return false, err
	}
	var result kvpb.Result
	err = proto.Unmarshal(answer, &result)
	return result.More, err
}

// notExpired returns the error of a request whose overdue keys could not be deleted. Whatever became of
// that deletion, the request itself was not applied.
func notExpired(shard kv.ShardID, cause error) error {
	if e := kv.AsError(cause); e.Outcome == kv.OutcomeNotApplied {
		return e
	}
	return &kv.Error{Code: kv.CodeUnavailable, Outcome: kv.OutcomeNotApplied, Shard: shard, Cause: cause,
		Detail: "the shard has to delete expired keys first: " + cause.Error()}
}
