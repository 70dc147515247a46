package router

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// sendTail sends a tail to the leader of the shard that owns the tail's first key, with retries.
func (r *Router) sendTail(ctx context.Context, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	a := attempts{r: r, op: OpRead}
	for {
		d, err := r.locate(msg.Tail.Start, kv.OutcomeNone)
		if err == nil {
			var resp *kvpb.ReadResponse
			if resp, err = r.tailOnce(ctx, &a, d, msg); err == nil {
				return resp, nil
			}
		}
		if err := a.again(ctx, err); err != nil {
			return nil, err
		}
	}
}

// tailOnce makes one attempt. A leader that is paused does not answer. Then the shard has another
// one by the time at which the attempt ends.
func (r *Router) tailOnce(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, t *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	shard := kv.ShardID(d.Shard)
	node := a.target(d)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(t.WaitUs)*time.Microsecond+a.timeout())
	defer cancel()
	resp, err := r.callTail(ctx, node, &routerpb.ForwardTail{Shard: d.Shard, WaitUs: t.WaitUs, Tail: t.Tail, WaitedUs: t.WaitedUs, Close: t.Close})
	if err != nil {
		return nil, err
	}
	a.answered(shard, node)
	if resp.Status == kvpb.Status_STATUS_VERSION_TOO_OLD {
		return nil, &kv.Error{Code: kv.CodeCursorExpired, Detail: resp.Detail, Shard: shard, Version: kv.Version(resp.Through)}
	}
	return resp, r.readRefusal(shard, node, resp)
}

func (r *Router) callTail(ctx context.Context, node kv.NodeID, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	if node == r.self {
		type answer struct {
			resp *kvpb.ReadResponse
			err  error
		}
		answers := make(chan answer, 1)
		r.watches.tails.Serve(msg, func(resp *kvpb.ReadResponse, err error) { answers <- answer{resp, err} })
		select {
		case a := <-answers:
			return a.resp, a.err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	req, err := proto.Marshal(msg)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "encode a tail: %w", err)
	}
	data, err := r.peers.Call(ctx, node, methodTail, req)
	if err != nil {
		return nil, err
	}
	resp := &kvpb.ReadResponse{}
	if err := proto.Unmarshal(data, resp); err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "decode the answer of node %s to a tail: %w", node, err)
	}
	return resp, nil
}

// handleTail serves ForwardTail. It does not block, and calls no peer (invariant 1).
func (r *Router) handleTail(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	msg := &routerpb.ForwardTail{}
	if err := proto.Unmarshal(req, msg); err != nil || msg.Tail == nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "forwarded tail: %w", err))
		return
	}
	r.watches.tails.Serve(msg, func(resp *kvpb.ReadResponse, err error) {
		var data []byte
		if err == nil {
			data, err = proto.Marshal(resp)
		}
		reply(data, err)
	})
}
