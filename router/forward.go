package router

import (
	"context"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// forwardReadBytesMax bounds the answer to one forwarded read, so that it fits a frame between
// nodes. A page of a scan always fits. Many large values may not; the asking node then requests
// fewer at a time.
const forwardReadBytesMax = 32 << 20

// timeLeft returns the microseconds until ctx's deadline.
func timeLeft(ctx context.Context) uint64 {
	deadline, ok := ctx.Deadline()
	if !ok {
		return uint64(kv.RequestTimeoutMax / time.Microsecond)
	}
	return uint64(max(time.Until(deadline), 0) / time.Microsecond)
}

// forwardPropose sends a command to another node, once.
func (r *Router) forwardPropose(ctx context.Context, to kv.NodeID, shard kv.ShardID, p proposal.Proposal) ([]byte, error) {
	msg := &routerpb.ForwardPropose{Shard: uint64(shard), TimeoutUs: timeLeft(ctx), Versions: p.Versions, Command: p.Data}
	msg.RequestId = r.forwardedID(ctx)
	msg.Sender = r.senderOf(ctx, p.After != 0)
	if p.Format >= kv.EntryFormatTransactions {
		msg.After = proto.Uint64(uint64(p.Pack()))
	}
	if p.Format > kv.EntryFormatTransactions {
		msg.Format = p.Format
	}
	req, err := proto.Marshal(msg)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "encode a command to forward: %w", err)
	}
	return r.call(ctx, OpWrite, to, methodForwardPropose, req)
}

// forwardRead sends a read to another node, once.
func (r *Router) forwardRead(ctx context.Context, to kv.NodeID, msg *routerpb.ForwardRead, bound time.Duration) (*kvpb.ReadResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	return r.sendRead(ctx, to, msg)
}

// sendRead is forwardRead within ctx's own deadline.
func (r *Router) sendRead(ctx context.Context, to kv.NodeID, msg *routerpb.ForwardRead) (*kvpb.ReadResponse, error) {
	msg.TimeoutUs, msg.RequestId, msg.Sender = timeLeft(ctx), r.forwardedID(ctx), r.senderOf(ctx, false)
	req, err := proto.Marshal(msg)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "encode a read to forward: %w", err)
	}
	answer, err := r.call(ctx, OpRead, to, methodForwardRead, req)
	if err != nil {
		return nil, err
	}
	resp, err := r.answers.decode(msg.Shard, answer)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "decode the answer of node %s to a read: %w", to, err)
	}
	return resp, nil
}

func (r *Router) call(ctx context.Context, op Op, to kv.NodeID, method uint16, req []byte) ([]byte, error) {
	began := time.Now()
	resp, err := r.peers.Call(ctx, to, method, req)
	if hook := r.hooks.Forwarded; hook != nil {
		hook(op, time.Since(began), err)
	}
	if err == nil {
		resp = bookForwarded(ctx, resp)
	}
	return resp, err
}

// ---- The other side ---------------------------------------------------------
//
// From here on nothing may call r.peers (invariant 1).

// handlePropose serves ForwardPropose. It does not block.
func (r *Router) handlePropose(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	arrived := time.Now()
	r.handlers.run(r, OpWrite, len(req), reply, func(ctx context.Context) ([]byte, error) {
		return r.servePropose(ctx, req, arrived)
	})
}

// handleRead serves ForwardRead. It does not block.
func (r *Router) handleRead(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	arrived := time.Now()
	r.handlers.run(r, OpRead, len(req), reply, func(ctx context.Context) ([]byte, error) {
		return r.serveRead(ctx, req, arrived)
	})
}

func (r *Router) servePropose(ctx context.Context, req []byte, arrived time.Time) (_ []byte, err error) {
	var msg routerpb.ForwardPropose
	if err := decodeProposal(req, &msg); err != nil {
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "forwarded command: %w", err)
	}
	ctx = timeForwarded(ctx, msg.RequestId, arrived)
	shard := kv.ShardID(msg.Shard)
	if err := r.leadsHere(shard, kv.OutcomeNotApplied); err != nil {
		return nil, err
	}
	ctx, cancel := withTimeoutUs(ctx, msg.TimeoutUs)
	defer cancel()
	turn, err := r.admit(ctx, OpWrite, shard, msg.Sender, admission.Cost(int(msg.Versions), int64(len(msg.Command))), true)
	if err != nil {
		return nil, err
	}
	defer func() {
		turn.end(err)
		reportFailed(ctx, r.hooks.Failed, OpWrite, shard, err)
	}()
	if r.check != nil {
		if err := r.check(msg.Command, msg.Versions); err != nil {
			return nil, err
		}
	}
	p := proposal.Unpack(kv.EntryCommand{Data: msg.Command, Versions: msg.Versions, Format: msg.Format}, kv.Version(msg.GetAfter()))
	if msg.After != nil {
		p.Format = max(p.Format, kv.EntryFormatTransactions)
	}
	answer, err := r.proposeHere(ctx, shard, p)
	if err == nil && msg.RequestId != "" {
		answer = append(answerHead(ctx, len(answer)), answer...)
	}
	return answer, err
}

// fieldCommand is the number of routerpb.ForwardPropose.Command.
const fieldCommand = 4

// decodeProposal is proto.Unmarshal, except that msg.Command points into req instead of being a copy.
func decodeProposal(req []byte, msg *routerpb.ForwardPropose) error {
	return decodeExcept(req, msg, func(number protowire.Number, field []byte) (bool, error) {
		if number == fieldCommand {
			msg.Command = field
		}
		return number == fieldCommand, nil
	})
}

func (r *Router) serveRead(ctx context.Context, req []byte, arrived time.Time) (_ []byte, err error) {
	var msg routerpb.ForwardRead
	if err := proto.Unmarshal(req, &msg); err != nil {
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "forwarded read: %w", err)
	}
	if msg.Request == nil {
		msg.Request = &kvpb.ReadRequest{}
	}
	ctx = timeForwarded(ctx, msg.RequestId, arrived)
	shard := kv.ShardID(msg.Shard)
	if msg.Linearizable && !msg.AnyReplica {
		if err := r.leadsHere(shard, kv.OutcomeNone); err != nil {
			return nil, err
		}
	}
	ctx, cancel := withTimeoutUs(ctx, msg.TimeoutUs)
	defer cancel()
	turn, err := r.admit(ctx, OpRead, shard, msg.Sender, readCost(&msg), msg.Linearizable)
	if err != nil {
		return nil, err
	}
	defer func() {
		turn.end(err)
		reportFailed(ctx, r.hooks.Failed, OpRead, shard, err)
	}()
	var resp *kvpb.ReadResponse
	switch {
	case msg.AnyReplica:
		resp, err = r.shared.serve(ctx, r, &msg)
	case msg.Linearizable:
		resp, err = r.readHere(ctx, shard, msg.Request)
	default:
		resp, err = r.readStaleHere(ctx, shard, msg.Request, time.Duration(msg.MaxStalenessUs)*time.Microsecond)
	}
	if err != nil {
		return nil, err
	}
	n := proto.Size(resp)
	if n > forwardReadBytesMax && len(msg.Request.Gets) > 1 {
		return nil, kv.Errorf(kv.CodeTooLarge, kv.OutcomeNone, "an answer of %d bytes; at most %d fit a message between nodes", n, forwardReadBytesMax)
	}
	answer, err := proto.MarshalOptions{}.MarshalAppend(answerHead(ctx, n), resp)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "encode a read's answer: %w", err)
	}
	return answer, nil
}

// leadsHere returns an error with a hint unless this node's replica leads the shard. If there
// is no replica, the error says so: the shard may have moved away or been absorbed.
func (r *Router) leadsHere(shard kv.ShardID, outcome kv.Outcome) error {
	leader, known := r.local.Leader(shard)
	if known && leader == r.self {
		return nil
	}
	if !known {
		if _, err := r.local.Read(shard, &kvpb.ReadRequest{}); kv.CodeOf(err) == kv.CodeNoReplica {
			return err
		}
	}
	e := kv.Errorf(kv.CodeNotLeader, outcome, "node %s does not lead shard %s", r.self, shard)
	e.Shard = shard
	if known {
		e.Leader = leader
	}
	return e
}

func withTimeoutUs(ctx context.Context, us uint64) (context.Context, context.CancelFunc) {
	const most = uint64(kv.RequestTimeoutMax / time.Microsecond)
	return context.WithTimeout(ctx, time.Duration(min(us, most))*time.Microsecond)
}
