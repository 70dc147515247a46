package gateway

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// SlowLog keeps slow requests. Its methods may be called from any goroutine.
type SlowLog interface {
	// Threshold returns the duration from which a request is slow, 0 if none is. It is cheap.
	Threshold() time.Duration
	// Add keeps a slow request, with a copy of its key. It does not block.
	Add(timing.Record)
	// List asks all nodes. show, if not nil, decides whether a request is listed, and may change it.
	List(ctx context.Context, q timing.Query, show func(*timing.Record) bool) timing.List
}

// timed is what a request knows about where its time goes.
type timed struct {
	timeline *timing.Timeline // nil unless it is an operation on keys
	arrived  time.Time
	key      []byte // the first that it names
	received bool
}

// startTimeline gives an operation on keys its timeline.
func (r *Request) startTimeline() {
	if r.info.Op != "" {
		r.arrived = r.info.Started.Add(-r.info.Queued)
		r.timeline = timing.Start(r.life, r.info.ID, r.arrived)
		r.life = r.timeline
	}
}

// About names the request's key before the request is admitted or its body is read: for the slow log, and so that
// an upload waits with those for the same shard. The key must not change before End.
func (t *timed) About(key []byte) { t.key = key }

// reach notes that the request has been read, and goes on to a key.
func (t *timed) reach(key []byte) {
	if !t.received {
		t.key, t.received = key, true
		t.timeline.Lap(timing.Receive)
	}
}

// reachTxn is reach for a transaction.
func (t *timed) reachTxn(txn *kvpb.Txn) {
	for _, ops := range [...][]*kvpb.Op{txn.GetThen(), txn.GetOtherwise()} {
		if len(ops) > 0 && len(ops[0].GetKey()) > 0 {
			t.reach(ops[0].Key)
			return
		}
	}
	for g := range kv.GuardsOf(txn) {
		t.reach(g.GetKey())
	}
}

// awaitAdmission begins a wait for one of the node's budgets. The function that it returns ends the wait.
func (t *timed) awaitAdmission() (end func()) {
	if !t.received {
		t.timeline.Lap(timing.Receive)
	}
	return func() { t.timeline.Lap(timing.Admission) }
}

// Phases returns where the request's time has gone so far. It is empty unless the request is an operation
// on keys, and the caller is known.
func (r *Request) Phases() timing.Phases {
	if r.timeline == nil || !r.Known() {
		return timing.Phases{}
	}
	r.timeline.Lap(timing.Respond)
	return r.timeline.Phases()
}

// Sent notes that a part of a stream was sent. The client sets that pace, so the time does not make the
// request slow.
func (t *timed) Sent() { t.timeline.Lap(timing.Wait) }

// report passes an operation that has ended to the tracer, and to the slow log if it was slow.
func (r *Request) report(code kv.Code, took time.Duration) (slow bool) {
	var threshold time.Duration
	if r.g.opts.SlowLog != nil {
		threshold = r.g.opts.SlowLog.Threshold()
	}
	if r.g.opts.Trace == nil && (threshold == 0 || took < threshold) {
		return false
	}
	record := timing.Record{
		TraceID: r.info.Parent.TraceID(), Started: r.arrived, Op: r.info.Op,
		Key: r.key[:min(len(r.key), kv.KeyBytesMax)], Code: code,
	}
	if t := r.Token(); t != nil {
		record.Token, record.TokenName = t.ID, t.Name
	}
	r.timeline.Finish(&record)
	if r.g.opts.Trace != nil {
		record.TraceID = r.g.opts.Trace(r.info.Parent, &record)
	}
	if slow = threshold > 0 && record.Duration-record.Phases[timing.Wait] >= threshold; slow {
		r.g.opts.SlowLog.Add(record)
	}
	return slow
}

// SlowRequests lists the slow requests of the cluster, as far as the caller may see them.
func (r *Request) SlowRequests(q timing.Query) timing.List {
	if r.g.opts.SlowLog == nil {
		return timing.List{}
	}
	if r.mayRead(kv.Span{}) == nil {
		return r.g.opts.SlowLog.List(r.ctx, q, nil)
	}
	viewer := r.may(access.Op{Act: access.View}) == nil
	return r.g.opts.SlowLog.List(r.ctx, q, func(s *timing.Record) bool {
		readable := len(s.Key) > 0 && r.may(access.Op{Act: access.Read, Key: s.Key}) == nil
		if !readable {
			s.Key = nil
		}
		if viewer || r.who != nil && s.Token == r.who.Token.ID {
			return true
		}
		s.Token, s.TokenName = "", ""
		return readable
	})
}
