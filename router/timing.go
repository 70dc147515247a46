package router

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// retryTimes is what a request's attempts keep in order to book their time. It is made at the first failure.
type retryTimes struct {
	before     timing.Phases // when the latest attempt began
	unanswered kv.NodeID     // the node that the phase Unanswered has waited for
}

// bookFailure books the time of a failed attempt, and returns the phase of the pause after it. The first
// attempt keeps the phases that it went through. A later one was needed only because of the failure.
func (a *attempts) bookFailure(t *timing.Timeline, e *kv.Error) timing.Phase {
	if t == nil {
		return timing.Retry
	}
	first := a.times == nil
	if first {
		a.times = &retryTimes{}
	}
	phase, silent := timing.Leader, e.Code == kv.CodeOutcomeUnknown || e.Code == kv.CodeTimeout
	switch lock := lockIn(e); {
	case lock != nil:
		phase = timing.Lock
		noteLock(t, lock)
	case e.Code == kv.CodeOverloaded:
		phase = timing.Admission
	case !a.mayRetry(e):
		t.Lap(timing.Forward)
		return timing.Retry
	case e.Code == kv.CodeWrongShard, e.Cause == errFrozen:
		phase = timing.Retry
	case e.Cause == errVersionAhead:
		phase = timing.Apply
	case silent && !a.newLeader && a.asked != a.r.self:
		phase, a.times.unanswered = timing.Unanswered, a.asked
	case a.times.unanswered != 0 && a.hint == a.times.unanswered:
		phase = timing.Unanswered
	}
	if first || silent {
		t.Lap(phase)
	} else {
		t.Rebook(&a.times.before, phase)
	}
	return phase
}

// bookPause books the pause before the next attempt.
func (a *attempts) bookPause(t *timing.Timeline, phase timing.Phase) {
	if t != nil {
		t.Lap(phase)
		a.times.before = t.Phases()
	}
}

// bookAnswer explains the time without an answer, once a node has served the request. If that is another
// node, the leader has changed. If it is the same, and was slow again, it was slow for the same reason.
func (a *attempts) bookAnswer(t *timing.Timeline, node kv.NodeID) {
	if a.times == nil || a.times.unanswered == 0 {
		return
	}
	if node != a.times.unanswered {
		t.Move(timing.Unanswered, timing.Leader)
		return
	}
	last := t.Phases()
	unanswered := last[timing.Unanswered]
	for p := range last {
		last[p] -= a.times.before[p]
	}
	if longest := last.Longest(); last[longest] >= unanswered/8 {
		t.Move(timing.Unanswered, longest)
	}
}

// noteLock notes the key of a lock that a request has met.
func noteLock(t *timing.Timeline, lock *kvpb.Attempt) {
	if keys := lock.GetKeys(); len(keys) > 0 {
		t.Locked(keys[0].Key)
	}
}

// stepsPerItem is about how many records a scan skips in the time that it takes to return one.
const stepsPerItem = 4

// bookRead books a read of this node's replica. It removes Skipped, which stays on this node.
func bookRead(ctx context.Context, resp *kvpb.ReadResponse) {
	t := timing.From(ctx)
	skipped := resp.GetSkipped()
	if skipped == 0 {
		t.Lap(timing.Read)
		return
	}
	resp.Skipped = 0
	t.Share(timing.Deleted, float64(skipped)/float64(skipped+stepsPerItem*(int64(len(resp.Items))+resp.Count)), timing.Read)
}

// forwardedID returns the request id with which a forwarded request asks the other node for its phases, "" if
// it does not.
func (r *Router) forwardedID(ctx context.Context) string {
	if r.level() < kv.Level4 {
		return ""
	}
	return timing.From(ctx).ID()
}

// phasesTag begins an answer that has the phases of the node that served it (see router.proto).
var phasesTag = protowire.AppendTag(nil, 2047, protowire.BytesType)

// timeForwarded returns the context of a forwarded request that is about to be served. It has a timeline if
// the sender has asked for one.
func timeForwarded(ctx context.Context, id string, arrived time.Time) context.Context {
	if id == "" {
		return ctx
	}
	t := timing.Start(ctx, id, arrived)
	t.Lap(timing.Forward)
	return t
}

// reportFailed passes on the phases of a forwarded request that has failed: an error cannot carry them, and its
// sender may have stopped waiting. The sender books a refusal by itself.
func reportFailed(ctx context.Context, hook func(timing.Record), op Op, shard kv.ShardID, err error) {
	t := timing.From(ctx)
	if err == nil || t == nil || hook == nil || kv.CodeOf(err) == kv.CodeOverloaded {
		return
	}
	record := timing.Record{Op: kv.ClientOp(op), Code: kv.CodeOf(err)}
	t.Lap(timing.Forward)
	t.Finish(&record)
	record.Started, record.Shard = time.Now().Add(-record.Duration), shard
	hook(record)
}

// answerHead returns the beginning of the answer to a forwarded request, with room for size more bytes. It
// is nil if the request has no timeline.
func answerHead(ctx context.Context, size int) []byte {
	t := timing.From(ctx)
	if t == nil {
		return nil
	}
	var scratch [64]byte
	phases := t.Phases()
	encoded := phases.Append(scratch[:0])
	head := append(make([]byte, 0, len(phasesTag)+2+len(encoded)+size), phasesTag...)
	return protowire.AppendBytes(head, encoded)
}

// bookForwarded books a forwarded request that was answered, and returns the answer without its phases.
func bookForwarded(ctx context.Context, answer []byte) []byte {
	var remote timing.Phases
	if rest, ok := bytes.CutPrefix(answer, phasesTag); ok {
		if encoded, n := protowire.ConsumeBytes(rest); n > 0 {
			remote.Decode(encoded)
			answer = rest[n:]
		}
	}
	if t := timing.From(ctx); t != nil {
		t.Split(timing.Now(), &remote, timing.Forward)
	}
	return answer
}
