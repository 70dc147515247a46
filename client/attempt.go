package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var errClosed = errors.New("the client is closed")

// schedule is the time that an attempt may take.
type schedule struct {
	start    time.Time
	deadline time.Time
	server   time.Duration // for Quorate-Timeout; ends before the deadline
	wait     time.Duration // the part of the time in which the server may wait
	waited   time.Duration // for Quorate-Waited
	explain  bool          // ask for Server-Timing
}

// transportError is a failure to get an answer.
type transportError struct {
	err error
	// unsent: the request certainly did not reach the server's application.
	unsent bool
	// tooLarge: the answer came and is over ResponseBytesMax.
	tooLarge bool
}

func (e *transportError) Error() string { return e.err.Error() }
func (e *transportError) Unwrap() error { return e.err }

// call is the state of one call between its attempts.
type call struct {
	req         *request
	began       time.Time
	reached     bool // some attempt has reached a node
	deadline    time.Time
	attemptTime time.Duration // the most for one attempt while another may follow
	attempts    int
	attemptsMax int
	readdressed int
	refused     int       // endpoints in a row that could not be reached at all
	unknown     bool      // some attempt may have been applied (invariant 2)
	avoid       *endpoint // the endpoint of the last failure
	routed      bool      // the map has chosen the endpoint of this attempt
	lastError   *Error
}

// newCall returns the state of a call that begins now. It gives a write its fence and idempotency key.
func newCall(ctx context.Context, cfg *Config, req *request, now time.Time) call {
	if !req.read && !req.control {
		req.fence = Fence(ctx)
		if req.idempotencyKey == "" && cfg.Retry.Attempts > 1 {
			req.idempotencyKey = newIdempotencyKey()
		}
	}
	st := call{req: req, began: now, deadline: now.Add(cfg.Timeout), attemptsMax: cfg.Retry.Attempts}
	if req.pinned != nil {
		st.attemptsMax = 1
	}
	if d, ok := ctx.Deadline(); ok && d.Before(st.deadline) {
		st.deadline = d
	}
	return st
}

// do sends req, again if necessary, until it has an answer or a final error.
func (c *Client) do(ctx context.Context, req *request) (response, error) {
	if c.closed.Load() && ctx.Value(underWay{}) == nil {
		return response{}, c.refusal(req, kv.CodeUnavailable, errClosed.Error(), errClosed)
	}
	if err := ctx.Err(); err != nil {
		return response{}, c.refusal(req, kv.CodeTimeout, "the context had ended before the call", err)
	}
	st := newCall(ctx, &c.cfg, req, time.Now())
	if req.inLine() {
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		if !req.urgent {
			defer context.AfterFunc(c.life, cancel)()
		}
		return st.run(waiting, c)
	}
	if !req.urgent && c.cfg.Transport == nil {
		if err := c.turns.take(ctx, c.life, st.deadline.Add(-lastAttempt)); err != nil {
			e := c.refusal(req, kv.CodeTimeout, "the call ended while it waited for one of the client's connections", err)
			e.Retryable = true
			return response{}, e
		}
		defer c.turns.release()
	}
	return st.run(ctx, c)
}

// run makes the attempts of a call.
func (st *call) run(ctx context.Context, c *Client) (response, error) {
	req := st.req
	if refused := c.address(ctx, req, time.Until(st.deadline)/4); refused != nil {
		return response{}, refused
	}
	if !st.resume(ctx, c) {
		return response{}, st.final()
	}
	now := time.Now()
	st.attemptTime = attemptTime(c, req, st.deadline.Sub(now))
	if req.pinned == nil && c.calls.Add(1) > measureAfter {
		c.measureGiven(now)
	}
	for {
		ep, routed := c.choose(st, now)
		st.attempts++
		st.routed = routed
		at := st.schedule(c, now)
		resp, err := c.explained(ctx, ep, req, at)
		if routed {
			c.routes.observe(ep, req, &resp, err, now)
		}
		if resp.resent && req.batch != nil {
			req.batch.lost = true
		}
		var failure *Error
		if err == nil {
			if failure = req.failure(&resp); failure == nil {
				ep.works()
				c.retries.succeeded(st.attempts > 1)
				return resp, nil
			}
		}
		if te, ok := err.(*transportError); ok && te.unsent && ep.own != nil {
			st.attemptsMax++ // an address that the caller has not given costs it no attempt
		}
		now = time.Now()
		lost := max(now.Sub(at.start)-at.wait, 0)
		st.excuseWait(ctx, &c.cfg, at, err, now)
		again := false
		if err == nil {
			again = st.answered(c, ep, &resp, failure, now, lost)
		} else {
			again = st.unanswered(ctx, c, ep, err, now, lost)
		}
		if req.batch != nil && !resp.ok() && st.refused == 0 && st.lastError.Outcome == kv.OutcomeUnknown {
			req.batch.lost = true
		}
		if err == nil && req.parts == nil && st.readdress(ctx, c, ep) {
			now = time.Now()
			continue
		}
		if !again || req.parts != nil && !st.unknown || !st.wait(ctx, c, now) {
			return response{}, st.final()
		}
		now = time.Now()
	}
}

// excuseWait keeps the time that a request may wait from counting against the call, after a failed attempt.
func (st *call) excuseWait(ctx context.Context, cfg *Config, at schedule, err error, now time.Time) {
	if !st.req.inLine() {
		st.deadline = st.deadline.Add(min(now.Sub(at.start), at.wait))
		return
	}
	te, _ := err.(*transportError)
	st.reached = st.reached || te == nil || !te.unsent
	if !st.reached { // a wrong address should not take the whole wait to show
		return
	}
	st.deadline = st.began.Add(st.req.wait + cfg.Timeout)
	if d, ok := ctx.Deadline(); ok && d.Before(st.deadline) {
		st.deadline = d
	}
	if at.wait > 0 && cfg.Retry.Attempts == AttemptsDefault {
		st.attemptsMax++
	}
}

// groupRefusal is the key of a context's value: the overload with which a node has refused the request
// that the call shared with others.
type groupRefusal struct{}

// resume counts such a request as the call's first attempt, and reports whether another may follow.
func (st *call) resume(ctx context.Context, c *Client) bool {
	refusal, _ := ctx.Value(groupRefusal{}).(*Error)
	if refusal == nil {
		return true
	}
	st.attempts, st.lastError = 1, new(*refusal)
	return st.attemptsMax > 1 && st.wait(ctx, c, time.Now())
}

// readdressMax bounds how often one call changes its token or its cluster.
const readdressMax = 3

// readdress prepares another attempt after a misaddressed one, and reports whether it may be made. A
// write that may have been applied keeps its token and its cluster, because its idempotency key means
// nothing under another.
func (st *call) readdress(ctx context.Context, c *Client, ep *endpoint) bool {
	left := time.Until(st.deadline)
	if st.readdressed == readdressMax || left < lastAttempt || !c.misaddressed(st.req, ep, st.lastError) {
		return false
	}
	before := st.req.addressing
	if refused := c.address(ctx, st.req, left/2); refused != nil {
		st.lastError = refused
		return false
	}
	if st.unknown && st.req.addressing != before {
		return false
	}
	st.readdressed++
	st.attemptsMax++
	return true
}

func (c *Client) refusal(req *request, code kv.Code, detail string, cause error) *Error {
	e := &Error{Code: code, Outcome: kv.OutcomeNotApplied, Detail: detail, Cause: cause}
	if req.read {
		e.Outcome = kv.OutcomeNone
	}
	return e
}

// choose returns the endpoint of the next attempt: a node that has the key for the first one, if it
// is known, otherwise the next of the nearest.
func (c *Client) choose(st *call, now time.Time) (ep *endpoint, routed bool) {
	if st.req.pinned != nil {
		return st.req.pinned, false
	}
	if st.req.route && c.routes != nil && (st.attempts == 0 || c.cfg.RouteToLeader) {
		if ep := c.routes.choose(st.req, now); ep != nil && ep != st.avoid {
			return ep, true
		}
	}
	return c.endpoints.pick(now, st.avoid), false
}

// attemptMin is the least time to which a context's deadline shortens an attempt.
const attemptMin = 100 * time.Millisecond

// attemptTime returns how long one attempt of a call may take, so that two more fit into its total.
func attemptTime(c *Client, req *request, total time.Duration) time.Duration {
	if req.slow {
		return total
	}
	if c.cfg.Retry.AttemptTimeout != 0 && !req.urgent {
		return c.cfg.Retry.AttemptTimeout
	}
	limit := cmp.Or(c.cfg.Retry.AttemptTimeout, c.cfg.Timeout*2/5)
	if len(c.endpoints.given) > 1 || c.cfg.RouteToLeader || req.urgent || c.transport.dialer.several(c.endpoints.given[0].host) {
		return min(limit, max(total*2/5, attemptMin))
	}
	return limit // no other node could do better, so a slow one gets its time
}

// schedule leaves the server a little less than the attempt's time, so that its
// own account of what happened arrives before we hang up.
func (st *call) schedule(c *Client, now time.Time) schedule {
	left := st.deadline.Sub(now)
	wait, waited := st.req.wait, time.Duration(0)
	switch {
	case !st.req.inLine():
	case st.req.urgent:
		wait, waited = 0, wait
	case st.attempts > 1:
		waited = now.Sub(st.began)
		wait = max(wait-waited, 0)
		left = min(left, c.cfg.Timeout)
	}
	if st.attempts < st.attemptsMax && st.req.repeatable() {
		if st.routed && c.cfg.Retry.AttemptTimeout == 0 {
			left = max(left*2/5, min(left, attemptMin))
			if len(st.req.body) <= headBytesMax && c.cfg.Timeout <= kv.RequestTimeoutDefault {
				left = min(left, routedAttemptMax)
			}
		}
		left = min(left, st.attemptTime)
	}
	server := left - min(left/10, 200*time.Millisecond)
	return schedule{start: now, deadline: now.Add(left + wait), server: max(server, time.Millisecond), wait: wait, waited: waited}
}

// answered handles an answer that is not a success and reports whether to try again. lost is
// how long the attempt took.
func (st *call) answered(c *Client, ep *endpoint, resp *response, e *Error, now time.Time, lost time.Duration) bool {
	if e.Version == 0 && e.Code == kv.CodeConditionFailed {
		e.Version = resp.version
	}
	e.RetryAfter, e.Endpoint, e.RequestID, e.body = resp.retryAfter, ep.host, resp.requestID, resp.body
	switch e.Code {
	case kv.CodeDraining, kv.CodeUnavailable, kv.CodeTimeout, kv.CodeOutcomeUnknown:
		ep.failed(now, lost) // the node may be cut off from the others
	default:
		ep.works()
	}
	if !e.Retryable { // such as not_found
		c.retries.succeeded(st.attempts > 1)
	}
	st.refused, st.unknown = 0, st.unknown || resp.resent
	st.failed(ep, e)
	switch {
	case st.attempts >= st.attemptsMax || !e.Retryable:
		return false
	case e.Outcome == kv.OutcomeUnknown:
		return st.req.repeatable()
	default:
		return true
	}
}

// unanswered does the same for an attempt without an answer.
func (st *call) unanswered(ctx context.Context, c *Client, ep *endpoint, err error, now time.Time, lost time.Duration) bool {
	var te *transportError
	if !errors.As(err, &te) {
		te = &transportError{err: err}
	}
	e := &Error{Code: kv.CodeUnavailable, Outcome: kv.OutcomeNotApplied, Retryable: true, Detail: te.Error(), Endpoint: ep.host, Cause: te.err}
	switch {
	case te.tooLarge:
		e.Code, e.Retryable, e.Limit = kv.CodeTooLarge, false, c.cfg.ResponseBytesMax
		e.Outcome = kv.OutcomeUnknown
	case te.unsent:
	case st.req.read:
		e.Code = kv.CodeTimeout
	default:
		e.Code, e.Outcome = kv.CodeOutcomeUnknown, kv.OutcomeUnknown
	}
	if st.req.read {
		e.Outcome = kv.OutcomeNone
	}
	if cause := ctx.Err(); cause != nil {
		e.Cause = cause
	}
	// A caller that cancels says nothing about the node, but a deadline that passes does.
	if !te.tooLarge && (ctx.Err() == nil || errors.Is(ctx.Err(), context.DeadlineExceeded) && lost > 0) {
		ep.failed(now, lost)
	}
	if te.unsent {
		st.refused++
	} else {
		st.refused = 0
	}
	if te.unsent && st.lastError != nil && !now.Before(st.deadline) {
		// The call ended before this attempt was sent; the earlier error says more.
		st.lastError.Cause = e.Cause
	} else {
		st.failed(ep, e)
	}
	if st.attempts >= st.attemptsMax || ctx.Err() != nil || !e.Retryable {
		return false
	}
	return te.unsent || st.req.repeatable()
}

func (st *call) failed(ep *endpoint, e *Error) {
	st.avoid, st.lastError = ep, e
	if e.Outcome == kv.OutcomeUnknown {
		st.unknown = true
	}
}

// lastAttempt is the least time that must be left for another attempt. One that can hardly be
// answered in time would only turn a known outcome into an unknown one.
const lastAttempt = 50 * time.Millisecond

// wait pauses between two attempts, and then until the budget allows a retry. It returns false if the
// call ends instead, because too little time would be left or ctx is done.
func (st *call) wait(ctx context.Context, c *Client, now time.Time) bool {
	d := st.backoff(c, st.deadline.Sub(now)-lastAttempt)
	for pauses := st.attempts + 1; st.deadline.Sub(now.Add(d)) >= lastAttempt; pauses++ {
		if d > 0 {
			if err := c.sleep(ctx, d); err != nil {
				st.lastError.Cause = err
				return false
			}
		}
		if now = time.Now(); st.retryIsFree() || c.retries.take(now) {
			return true
		}
		d = c.cfg.Retry.backoff(pauses)
	}
	return false
}

// retryIsFree reports whether the next attempt needs no token: the last one reached no node, the call
// renews a lock or lease, or it tries a second node after a failure other than an overload.
func (st *call) retryIsFree() bool {
	return st.refused > 0 || st.req.urgent || st.attempts == 1 && st.lastError.Code != kv.CodeOverloaded
}

// sleep returns nil after d, or an error as soon as ctx ends or the client is closed.
func (c *Client) sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.life.Done():
		return errClosed
	}
}

// backoff returns the pause before the next attempt. There is none after an endpoint that could
// not be reached while others have not been tried. The random part of a Retry-After stays within left.
func (st *call) backoff(c *Client, left time.Duration) time.Duration {
	endpoints := len(c.endpoints.given)
	if st.refused > 0 && (st.routed && st.attempts == 1 || st.refused < endpoints) {
		return 0
	}
	d := c.cfg.Retry.backoff(st.attempts)
	// 429 is about load everywhere. After a 503, the other endpoints are tried first, and a renewal keeps
	// trying them.
	if e := st.lastError; e.Code == kv.CodeOverloaded || endpoints == 1 || st.attempts >= endpoints && !st.req.urgent {
		d = max(d, e.RetryAfter, min(spread(e.RetryAfter), left))
	}
	return d
}

// backoff returns the pause after so many tries.
func (p *RetryPolicy) backoff(tries int) time.Duration {
	full := p.BackoffMax
	if n := tries - 1; n < 20 {
		full = min(p.BackoffMin<<n, full)
	}
	return full/2 + rand.N(full/2+1)
}

// final returns the call's error (invariant 2): the last attempt's, unless an earlier attempt
// may have been applied and the last error does not settle that.
func (st *call) final() error {
	e := st.lastError
	e.Attempts, e.IdempotencyKey = st.attempts, st.req.idempotencyKey
	if st.unknown && !definite(e) {
		e.doubt()
	}
	return e
}

// definite reports whether the error is the shard's own verdict on the write,
// which under the idempotency key covers every earlier attempt.
func definite(e *Error) bool {
	switch e.Code {
	case kv.CodeConditionFailed, kv.CodeFenceLost:
		return true
	case kv.CodeConflict:
		return !e.Retryable
	}
	return e.Outcome == kv.OutcomeApplied
}
