package router

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// readOnce makes one attempt to read from the shard d as opts asks. A linearizable read ignores
// MinVersion: it returns every acknowledged write anyway, and the shard may never reach a
// version that another shard has issued.
func (r *Router) readOnce(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest,
	opts kv.ReadOptions) (_ *kvpb.ReadResponse, from kv.Served, err error) {
	defer func() {
		t := timing.From(ctx)
		if t.Served(kv.ShardID(d.Shard), cmp.Or(from.Node, a.asked)); err == nil {
			a.bookAnswer(t, from.Node)
		}
	}()
	if opts.Consistency == kv.Stale {
		resp, served, err := r.readStale(ctx, a, d, req, opts)
		if err == nil {
			resp, served = r.withoutOverdue(ctx, d, req, resp, served)
		}
		if err == nil || !fallsBack(a, r, err) {
			return resp, served, err
		}
	}
	return r.readLinearizable(ctx, a, d, req, opts)
}

// fallsBack reports whether a stale read that no replica could serve becomes a linearizable one,
// which meets every bound. If the shard has changed, it is located again first. If no replica has
// reached MinVersion yet, the read waits for a short while first.
func fallsBack(a *attempts, r *Router, err error) bool {
	e := asError(err)
	switch {
	case e.Code == kv.CodeWrongShard, e.Code == kv.CodeVersionTooOld:
		return false
	case e.Cause == errVersionAhead:
		return a.tries > 0 && time.Since(a.first) >= r.timing.MinVersionWait
	}
	return true
}

// readLinearizable makes one attempt to read all acknowledged writes of the shard d (invariant 6).
func (r *Router) readLinearizable(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	shard := kv.ShardID(d.Shard)
	// Versions strictly grow within a shard. Once it has applied a version at or above At, it
	// can write none at or below At. Until then the state as of At may still change.
	req.At, req.MinVersion, req.ThroughLocks = uint64(opts.At), uint64(opts.At), false
	resp, node, err := r.readLatest(ctx, a, d, req)
	if err != nil {
		return nil, kv.Served{}, err
	}
	if resp.Status == kvpb.Status_STATUS_NOT_READY && opts.At != 0 && resp.Lock == nil {
		if deadline, ok := ctx.Deadline(); ok && opts.At.Time().After(r.now().Add(time.Until(deadline))) {
			return nil, kv.Served{}, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "version %s is in the future", opts.At)
		}
		if err := r.settle(ctx, a, d, nil); err != nil {
			return nil, kv.Served{}, err
		}
		if resp, node, err = r.readLatest(ctx, a, d, req); err != nil {
			return nil, kv.Served{}, err
		}
	}
	if err := r.readRefusal(shard, node, resp); err != nil {
		return nil, kv.Served{}, err
	}
	return resp, served(shard, node, kv.Linearizable, resp), nil
}

// readLatest reads from this node's replica if possible, otherwise at the leader or another follower.
func (r *Router) readLatest(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor,
	req *kvpb.ReadRequest) (_ *kvpb.ReadResponse, _ kv.NodeID, err error) {
	shard := kv.ShardID(d.Shard)
	visit, err := admission.Begin(ctx, a.step(d, cmp.Or(r.localLeader(shard), r.leaders.get(shard))))
	if err != nil {
		return nil, 0, err
	}
	defer func() { visit.End(responded(err)) }()
	a.desc = d
	if a.tries == 0 {
		if resp, ok := r.readFollower(ctx, d, req); ok {
			return resp, r.self, nil
		}
	}
	node := a.target(d)
	if node == r.self {
		if err := r.leadsHere(shard, kv.OutcomeNone); err != nil {
			return nil, node, err
		}
		resp, err := r.readHere(ctx, shard, req)
		return resp, node, err
	}
	r.shared.running.Add(1)
	defer r.shared.running.Add(-1)
	if resp, follower := r.shared.read(ctx, a, node, req); follower != 0 {
		return resp, follower, nil
	}
	msg := &routerpb.ForwardRead{Shard: d.Shard, Linearizable: true, Request: req}
	var resp *kvpb.ReadResponse
	err = a.forward(ctx, d, node, 0, func(ctx context.Context) (err error) {
		resp, err = r.sendRead(ctx, node, msg)
		return err
	})
	if err != nil {
		return nil, node, err
	}
	a.answered(shard, node)
	return resp, node, nil
}

// readHere reads from this node's replica after a read index.
func (r *Router) readHere(ctx context.Context, shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	if err := r.local.ReadIndex(ctx, shard); err != nil {
		return nil, err
	}
	if r.expirer != nil {
		resp, err := r.expirer.Read(ctx, shard, req)
		bookRead(ctx, resp)
		return resp, err
	}
	return r.readReplica(ctx, shard, req)
}

// readReplica reads the present state of this node's replica.
func (r *Router) readReplica(ctx context.Context, shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	resp, err := r.local.Read(shard, req)
	bookRead(ctx, resp)
	return resp, err
}

// settle has an idle shard apply an empty transaction, so that its last version rises to the
// present, and above after (see proposal.Proposal). The state as of earlier versions is then final.
func (r *Router) settle(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, after *uint64) error {
	p := proposal.Proposal{EntryCommand: kv.EntryCommand{Data: emptyCommand(), Versions: 1}}
	if after != nil {
		p.Format, p.After = kv.EntryFormatTransactions, kv.Version(*after)
	}
	_, _, err := r.propose(ctx, a, d, p)
	return err
}

// emptyCommand returns a command that only raises a shard's last version.
func emptyCommand() []byte {
	data, err := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{{}}})
	if err != nil {
		panic(err) // it has no text that could be invalid
	}
	return data
}

// errVersionAhead marks the error of a stale read whose MinVersion no replica has reached.
var errVersionAhead = &kv.Error{Code: kv.CodeUnavailable, Detail: "no replica has reached the version yet"}

// readStale asks the replicas of d from this node's own to the farthest, and returns the first
// suitable answer.
func (r *Router) readStale(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	shard := kv.ShardID(d.Shard)
	req.At, req.MinVersion = uint64(opts.At), uint64(max(opts.At, opts.MinVersion))
	req.ThroughLocks = req.MinVersion == 0 && opts.MaxStaleness == 0
	if opts.MaxStaleness > 0 || !hasReplicaOn(d, r.self) { // it may wait for other nodes
		step := a.step(d, 0)
		step.AnyReplica = true
		visit, err := admission.Begin(ctx, step)
		if err != nil {
			return nil, kv.Served{}, err
		}
		defer visit.End(false)
	}
	// With a bound, the replica may have to ask its leader. The short timeout leaves time for
	// the other replicas if only this node cannot reach the leader.
	here, cancel := context.WithTimeout(ctx, a.timeout()/8+2*r.farthest(d))
	resp, err := r.readStaleHere(here, shard, req, opts.MaxStaleness)
	cancel()
	if done, err := r.staleAnswer(d, resp, err); done {
		return resp, served(shard, r.self, kv.Stale, resp), err
	}
	ahead := err == nil && resp.Status == kvpb.Status_STATUS_NOT_READY
	last := asErrorOf(err, shard, resp)
	staleness := uint64((opts.MaxStaleness + time.Microsecond - 1) / time.Microsecond) // rounded up, because zero means no bound
	for _, rep := range r.nearestFirst(d) {
		node := kv.NodeID(rep.Node)
		msg := &routerpb.ForwardRead{Shard: d.Shard, MaxStalenessUs: staleness, Request: req}
		resp, err := r.forwardRead(ctx, node, msg, a.timeout()/2)
		if done, err := r.staleAnswer(d, resp, err); done {
			return resp, served(shard, node, kv.Stale, resp), err
		}
		ahead = ahead || err == nil && resp.Status == kvpb.Status_STATUS_NOT_READY
		last = asErrorOf(err, shard, resp)
		if ctx.Err() != nil {
			break
		}
	}
	if ahead {
		last = &kv.Error{Code: kv.CodeUnavailable, Detail: errVersionAhead.Detail, Shard: shard, Cause: errVersionAhead}
	}
	return nil, kv.Served{}, last
}

// staleAnswer reports whether one replica's answer ends a stale read. A refusal counts only if
// the replica knows a newer range than the map.
func (r *Router) staleAnswer(d *kvpb.ShardDescriptor, resp *kvpb.ReadResponse, err error) (bool, error) {
	switch {
	case err != nil:
		return false, nil
	case resp.Status == kvpb.Status_STATUS_OK:
		r.observe(resp.NowMs)
		return true, nil
	case resp.Status == kvpb.Status_STATUS_WRONG_SHARD && resp.Descriptor_.GetGeneration() > d.Generation,
		resp.Status == kvpb.Status_STATUS_VERSION_TOO_OLD:
		return true, r.readRefusal(kv.ShardID(d.Shard), 0, resp)
	}
	return false, nil
}

func asErrorOf(err error, shard kv.ShardID, resp *kvpb.ReadResponse) *kv.Error {
	if err != nil {
		return asError(err)
	}
	return statusError(OpRead, shard, resp.Status, resp.Detail)
}

// readStaleHere reads from this node's replica, if it has applied every write that was
// acknowledged longer than maxStaleness ago (0 = no bound).
func (r *Router) readStaleHere(ctx context.Context, shard kv.ShardID, req *kvpb.ReadRequest, maxStaleness time.Duration) (*kvpb.ReadResponse, error) {
	if maxStaleness > 0 {
		if err := r.local.AwaitRecent(ctx, shard, maxStaleness); err != nil {
			return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "node %s may lack writes that shard %s acknowledged more than %s ago: %w", r.self, shard, maxStaleness, err)
		}
	}
	return r.readReplica(ctx, shard, req)
}

// readRefusal returns the error of an answer that is not STATUS_OK. It learns from both kinds
// of answers.
func (r *Router) readRefusal(shard kv.ShardID, node kv.NodeID, resp *kvpb.ReadResponse) error {
	r.observe(resp.NowMs)
	if resp.Status == kvpb.Status_STATUS_OK {
		return nil
	}
	if resp.Status == kvpb.Status_STATUS_WRONG_SHARD {
		r.learn(resp.Descriptor_, resp.Sibling, node)
	}
	if resp.Lock != nil {
		return lockedError(OpRead, shard, resp.Lock)
	}
	return statusError(OpRead, shard, resp.Status, resp.Detail)
}

func served(shard kv.ShardID, node kv.NodeID, c kv.Consistency, resp *kvpb.ReadResponse) kv.Served {
	return kv.Served{Shard: shard, Node: node, Consistency: c, LastVersion: kv.Version(resp.GetLastVersion()), Locked: kv.Version(resp.GetLocked()), NowMs: resp.GetNowMs()}
}

// checkRead returns an error for invalid options.
func checkRead(opts kv.ReadOptions) error {
	switch {
	case opts.Consistency != "" && opts.Consistency != kv.Linearizable && opts.Consistency != kv.Stale:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "consistency %q: want %q or %q", string(opts.Consistency), string(kv.Linearizable), string(kv.Stale))
	case opts.MaxStaleness < 0:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "max staleness %s: must not be negative", opts.MaxStaleness)
	case opts.Keyspace != "" || opts.AtRevision != 0:
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "only ReadKeyspace takes a keyspace or a revision")
	}
	return nil
}
