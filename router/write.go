package router

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Txn applies one transaction exactly once within the window of request ids. With a nil id the router makes one, so that its own retries are safe. A false
// condition is not an error: the result has STATUS_CONDITION_FAILED. Txn blocks until the answer
// or ctx's deadline.
//
// kv.CodeCrossShardTxn: the keys lie in several shards, and the cluster does not have kv.Level2 yet.
//
// The error's outcome is exact (invariant 3). Not applied: kv.CodeCrossShardTxn, kv.CodeInvalid,
// kv.CodeKeyTooLong, kv.CodeTooLarge, kv.CodeConflict, kv.CodeIdempotencyMismatch,
// kv.CodeUnavailable, kv.CodeOverloaded, kv.CodeTimeout, kv.CodeStorageFull. Unknown:
// kv.CodeOutcomeUnknown, kv.CodeCorrupt, kv.CodeInternal.
func (r *Router) Txn(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error) {
	if err := checkTxn(txn); err != nil {
		return kv.Written{}, err
	}
	txns := []*kvpb.Txn{txn}
	c, err := newCommand(txns, r.identify(id, txns), nil)
	if err != nil {
		return kv.Written{}, err
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	if err := r.awaitFormat(ctx, c.format); err != nil {
		return kv.Written{}, err
	}
	for confined := kv.NeedsKeyspace(txn); ; {
		if confined || !r.crosses(c) {
			a := attempts{r: r, op: OpWrite}
			result, served, err := r.write(ctx, &a, c)
			if err == nil {
				return r.written(result, 0, served)
			}
			if confined || kv.CodeOf(err) != kv.CodeCrossShardTxn || kv.ReasonOf(err) != 0 {
				return kv.Written{}, err
			}
			if !r.transactionsSoon(ctx) {
				e := *asError(err)
				e.Detail = "the keys lie in several shards, and a node of this cluster runs a release without such transactions: upgrade all nodes"
				return kv.Written{}, &e
			}
		}
		if w, err := r.cross(ctx, c); err != error(errOneShard) {
			return w, err
		}
	}
}

// checkTxn returns an error for a transaction that no shard would apply.
func checkTxn(txn *kvpb.Txn) error {
	if len(txn.GetGuards())+len(txn.GetThen())+len(txn.GetOtherwise()) == 0 {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "the transaction is empty")
	}
	// A shard takes a missing bound for its own, which moves when the shard splits.
	for op := range kv.OpsOf(txn) {
		if op.GetKind() == kvpb.OpKind_OP_DELETE_RANGE && (len(op.Key) == 0 || len(op.EndKey) == 0) {
			return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "a range in a transaction needs a start and an end")
		}
	}
	if err := kv.CheckTxns(txn); err != nil || txn.Keyspace != "" { // a keyspace takes no locks for it
		return err
	}
	return checkRanges(txn)
}

// checkRanges returns an error if ranges of a transaction overlap. Where they begin in one shard, it
// has one lock for them.
func checkRanges(txn *kvpb.Txn) error {
	var ranges []kv.Span
	for g := range kv.GuardsOf(txn) {
		if g.Kind == kvpb.GuardKind_GUARD_UNCHANGED {
			ranges = append(ranges, kv.Span{Start: g.Key, End: g.EndKey})
		}
	}
	for op := range kv.OpsOf(txn) {
		if op.Kind == kvpb.OpKind_OP_DELETE_RANGE {
			ranges = append(ranges, kv.Span{Start: op.Key, End: op.EndKey})
		}
	}
	slices.SortFunc(ranges, func(a, b kv.Span) int { return bytes.Compare(a.Start, b.Start) })
	for i := 1; i < len(ranges); i++ {
		if bytes.Compare(ranges[i].Start, ranges[i-1].End) < 0 {
			return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "two ranges of a transaction overlap at %q: combine them", ranges[i].Start)
		}
	}
	return nil
}

// redatesMax bounds how often one command gets another time of issue.
const redatesMax = 3

// write has the shard that owns a command's keys apply it, in as many attempts as that takes
// (invariant 2). All writes and all their retries pass through here. The result has one answer
// for each transaction.
//
// It returns errScattered itself if the command has to be cut into parts first; a then knows
// whether an attempt is in doubt. It returns another kv.CodeCrossShardTxn if the command is one
// transaction that no shard can apply (invariant 5).
func (r *Router) write(ctx context.Context, a *attempts, c *command) (*kvpb.Result, kv.Served, error) {
	if r.level() >= kv.Level3 {
		c.countLive()
	}
	if c.format == kv.EntryFormat3 && r.level() >= kv.Level4 && slices.ContainsFunc(c.txns, kv.NeedsKeyspace) {
		c.format = kv.EntryFormat4 // it then waits only for locks on keys that it changes
	}
	a.patient = len(c.body) > largeBytes || c.after != 0 || only(kvpb.OpKind_OP_RENEW, c.txns) || only(kvpb.OpKind_OP_REVOKE, c.txns)
	for redates := 0; ; {
		d, err := r.locateCommand(c)
		if err == error(errScattered) {
			if ctx.Err() != nil { // a map that keeps changing must not keep a request forever
				err = a.failure(ctx, kv.Errorf(kv.CodeTimeout, kv.OutcomeNotApplied, "the shards changed until there was no time left"))
			}
			return nil, kv.Served{}, err
		}
		var result *kvpb.Result
		var served kv.Served
		if err == nil {
			data := c.encode(d.Generation)
			a.generation = c.generation
			result, served, err = r.propose(ctx, a, d, c.proposal(data))
		}
		if err == nil && result.Status == kvpb.Status_STATUS_OK && len(result.Txns) != len(c.txns) {
			err = kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "shard %s answered %d transactions with %d results", served.Shard, len(c.txns), len(result.Txns))
		}
		switch {
		case err != nil:
			if e := a.crossShard(c, result); e != nil {
				return nil, served, e
			}
			if c.impatient && lockIn(err) != nil {
				noteLock(timing.From(ctx), lockIn(err))
				return nil, served, a.failure(ctx, asError(err))
			}
			if err := a.again(ctx, err); err != nil {
				return nil, served, err
			}
		case result.Status == kvpb.Status_STATUS_OK:
			return result, served, nil
		case redates < redatesMax && a.redatable(c, result.Status):
			// This node's clock differs from the shard's, or that of the node that received the
			// request does.
			redates++
			id := c.id
			id.issuedMs = result.NowMs
			c.setID(id)
		default:
			r.observe(result.NowMs)
			return nil, served, a.refusal(ctx, served.Shard, result)
		}
	}
}

// proposeHere has this node's replica propose a command.
func (r *Router) proposeHere(ctx context.Context, shard kv.ShardID, p proposal.Proposal) ([]byte, error) {
	if r.expirer != nil {
		if err := r.expirer.BeforeWrite(ctx, shard, p.EntryCommand); err != nil {
			return nil, err
		}
	}
	return r.submit(ctx, shard, p)
}

// propose makes one attempt to have the leader of d apply a command. If the leader answers that
// another shard owns the keys, or that the shard cannot apply the command now, propose returns an
// error beside the result. Every other answer is only a result.
func (r *Router) propose(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, p proposal.Proposal) (*kvpb.Result, kv.Served, error) {
	shard := kv.ShardID(d.Shard)
	node := a.target(d)
	served := kv.Served{Shard: shard, Node: node}
	t := timing.From(ctx)
	defer t.Served(shard, node)
	step := a.step(d, node)
	step.HoldsLocks = p.After != 0
	visit, err := admission.Begin(ctx, step)
	if err != nil {
		return nil, served, err
	}
	var answer []byte
	if node == r.self {
		answer, err = r.proposeHere(ctx, shard, p)
	} else {
		err = a.forward(ctx, d, node, len(p.Data), func(ctx context.Context) (err error) {
			answer, err = r.forwardPropose(ctx, node, shard, p)
			return err
		})
	}
	visit.End(responded(err))
	if err != nil {
		return nil, served, err
	}
	a.answered(shard, node)
	a.bookAnswer(t, node)
	result := &kvpb.Result{}
	if err := proto.Unmarshal(answer, result); err != nil {
		return nil, served, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "decode the answer of shard %s on node %s to a command: %w", shard, node, err)
	}
	switch result.Status {
	case kvpb.Status_STATUS_WRONG_SHARD:
		r.learn(result.Descriptor_, result.Sibling, node)
		return result, served, statusError(OpWrite, shard, result.Status, result.Detail)
	case kvpb.Status_STATUS_REJECTED, kvpb.Status_STATUS_FROZEN:
		return result, served, statusError(OpWrite, shard, result.Status, result.Detail)
	case kvpb.Status_STATUS_LOCKED:
		return result, served, lockedError(OpWrite, shard, result.Attempt)
	}
	return result, served, nil
}

// crossShard returns the final error of a single transaction if the answer shows that no shard
// has applied it or ever will (invariant 5), otherwise nil.
func (a *attempts) crossShard(c *command, result *kvpb.Result) error {
	d := result.GetDescriptor_()
	if result.GetStatus() != kvpb.Status_STATUS_WRONG_SHARD || !c.decidedByShard() || d == nil ||
		!owns(d, c.keys.first) || c.keys.in(d) || a.doubt && d.Generation < a.doubtful {
		return nil
	}
	a.doubt = false
	e := *errScattered
	e.Shard = kv.ShardID(d.Shard)
	return &e
}

// redatable reports whether a command that was refused for its time of issue is the same command
// with another one. An id with a fingerprint is recognised whatever its time is. Another id is
// not, so no attempt may be in doubt.
func (a *attempts) redatable(c *command, status kvpb.Status) bool {
	return status == kvpb.Status_STATUS_REQUEST_MISDATED ||
		status == kvpb.Status_STATUS_REQUEST_TOO_OLD && c.id.minted && !a.doubt
}

// refusal returns the request's error after a final answer of the state machine.
func (a *attempts) refusal(ctx context.Context, shard kv.ShardID, result *kvpb.Result) error {
	e := statusError(OpWrite, shard, result.Status, result.Detail)
	if result.Reason != 0 {
		e = kv.Refused(result.Reason, kv.OutcomeNotApplied, result.Detail)
	}
	if infoOf(result.Status).settled {
		return e
	}
	a.note(e)
	return a.failure(ctx, e)
}

// written returns the answer to the n-th transaction of a result.
func (r *Router) written(result *kvpb.Result, n int, served kv.Served) (kv.Written, error) {
	txn := result.Txns[n]
	switch txn.GetStatus() {
	case kvpb.Status_STATUS_OK, kvpb.Status_STATUS_CONDITION_FAILED:
		served.LastVersion = kv.Version(txn.CommittedVersion)
		r.observe(served.LastVersion.Millis())
		return kv.Written{Result: txn, Replayed: result.Replayed || txn.Replayed, Served: served}, nil
	}
	if txn.GetReason() != 0 {
		return kv.Written{}, kv.Refused(txn.Reason, kv.OutcomeNotApplied, txn.Detail)
	}
	e := statusError(OpWrite, served.Shard, txn.GetStatus(), txn.GetDetail())
	if e.Code == kv.CodeWrongShard {
		e.Code = kv.CodeUnavailable // nodes use CodeWrongShard only among themselves
	}
	return kv.Written{}, e
}
