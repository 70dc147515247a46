package httpd

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Codes of errors in HTTP, before there is a request to the database.
const (
	codeNoRoute          kv.Code = "no_route"
	codeMethodNotAllowed kv.Code = "method_not_allowed"
	codeNotAcceptable    kv.Code = "not_acceptable"
	codeUnsupportedMedia kv.Code = "unsupported_media_type"
	codeCrossOrigin      kv.Code = "cross_origin"
	codeUnknownHost      kv.Code = "unknown_host"
)

const problemTypePrefix = "urn:quorate:problem:"

// kind is what all problems of one code have in common.
type kind struct {
	status int
	title  string
}

// problemTable maps every code to its status (invariant 5).
var problemTable = map[kv.Code]kind{
	kv.CodeInvalid:             {http.StatusBadRequest, "The request is not valid"},
	kv.CodeKeyTooLong:          {http.StatusRequestURITooLong, "The key is too long"},
	kv.CodeTooLarge:            {http.StatusRequestEntityTooLarge, "The request is too large"},
	kv.CodeNotFound:            {http.StatusNotFound, "Not found"},
	kv.CodeConditionFailed:     {http.StatusPreconditionFailed, "The condition is false"},
	kv.CodeFenceLost:           {http.StatusPreconditionFailed, "The lock is lost"},
	kv.CodeConflict:            {http.StatusConflict, "The request conflicts with what is stored"},
	kv.CodeIdempotencyMismatch: {http.StatusUnprocessableEntity, "The idempotency key was used for another request"},
	kv.CodeCrossShardTxn:       {http.StatusUnprocessableEntity, "The transaction cannot span several shards"},
	kv.CodeVersionTooOld:       {http.StatusGone, "The version is no longer kept"},
	kv.CodeCursorExpired:       {http.StatusGone, "The changes since then are no longer kept"},
	kv.CodeNotLeader:           {http.StatusServiceUnavailable, "The shard is changing its leader"},
	kv.CodeNoReplica:           {http.StatusServiceUnavailable, "The shard has no replica here"},
	kv.CodeWrongShard:          {http.StatusServiceUnavailable, "The key has moved to another shard"},
	kv.CodeWrongCluster:        {http.StatusMisdirectedRequest, "The node belongs to another cluster"},
	kv.CodeUnavailable:         {http.StatusServiceUnavailable, "The shard is not available"},
	kv.CodeDraining:            {http.StatusServiceUnavailable, "The node is going out of service"},
	kv.CodeOverloaded:          {http.StatusTooManyRequests, "The node is busy"},
	kv.CodeTimeout:             {http.StatusGatewayTimeout, "There was no answer in time"},
	kv.CodeOutcomeUnknown:      {http.StatusGatewayTimeout, "The write may or may not be applied"},
	kv.CodeUnauthenticated:     {http.StatusUnauthorized, "A token is needed"},
	kv.CodeForbidden:           {http.StatusForbidden, "The token does not allow this"},
	kv.CodeStorageFull:         {http.StatusInsufficientStorage, "The storage is full"},
	kv.CodeCorrupt:             {http.StatusInternalServerError, "Stored data failed its checksum"},
	kv.CodeInternal:            {http.StatusInternalServerError, "Something went wrong inside"},

	codeNoRoute:          {http.StatusNotFound, "There is no such route"},
	codeMethodNotAllowed: {http.StatusMethodNotAllowed, "The method is not allowed here"},
	codeNotAcceptable:    {http.StatusNotAcceptable, "No accepted format can be served"},
	codeUnsupportedMedia: {http.StatusUnsupportedMediaType, "The format of the body is not supported"},
	codeCrossOrigin:      {http.StatusForbidden, "The request came from another origin"},
	codeUnknownHost:      {http.StatusMisdirectedRequest, "The node does not serve this host name"},
}

// kindOf returns a code's kind.
func kindOf(code kv.Code) kind { return problemTable[code] }

// problem is an error with what its HTTP response needs in addition.
type problem struct {
	err     *kv.Error
	status  int    // 0 = by the table
	limit   int64  // the limit that was passed, 0 = none
	close   bool   // the connection cannot be used again
	guard   int    // 1 + the index of the guard that was false, 0 = none
	op      int    // 1 + the index of the operation whose condition was false, 0 = none
	deleted int    // 1 + how many keys were deleted all the same, 0 = does not apply
	allow   string // 405
	invalid bool   // 401: a token was sent, but it is not valid
	seconds int    // 429, 503: to wait; 0 = 1
	checks  []kv.Check
}

// Error returns the text of the error within.
func (p *problem) Error() string { return p.err.Error() }

// Unwrap returns the error within.
func (p *problem) Unwrap() error { return p.err }

func invalid(detail string) *problem {
	return &problem{err: &kv.Error{Code: kv.CodeInvalid, Outcome: kv.OutcomeNotApplied, Detail: detail}}
}

func refusal(code kv.Code, detail string) *problem {
	return &problem{err: &kv.Error{Code: code, Outcome: kv.OutcomeNotApplied, Detail: detail}}
}

func tooLarge(detail string, limit int64) *problem {
	p := refusal(kv.CodeTooLarge, detail)
	p.limit = limit
	return p
}

// asProblem returns any error as a problem. A read has no outcome: where the outcome of a
// write would be unknown, the answer to a read is missing, which is a timeout.
func asProblem(err error, read bool) *problem {
	var p *problem
	if errors.As(err, &p) {
		return p
	}
	if no, ok := errors.AsType[*gateway.Refusal](err); ok {
		return &problem{err: no.Err, invalid: no.BadToken, seconds: no.RetrySeconds}
	}
	var e *kv.Error
	switch {
	case errors.As(err, &e):
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		e = &kv.Error{Code: kv.CodeOutcomeUnknown, Outcome: kv.OutcomeUnknown, Detail: "no answer in time", Cause: err}
	default:
		e = &kv.Error{Code: kv.CodeInternal, Outcome: kv.OutcomeUnknown, Detail: "see the log of this node", Cause: err}
	}
	if _, ok := problemTable[e.Code]; !ok {
		// The code comes from a node of a newer release. Clients were promised a fixed set.
		e = &kv.Error{Code: kv.CodeInternal, Outcome: e.Outcome, Detail: string(e.Code) + ": " + e.Detail, Shard: e.Shard, Cause: err}
	}
	if read && (e.Outcome != kv.OutcomeNotApplied || e.Code == kv.CodeOutcomeUnknown) {
		c := *e
		c.Outcome = kv.OutcomeNone
		if c.Code == kv.CodeOutcomeUnknown {
			c.Code = kv.CodeTimeout
		}
		e = &c
	}
	return &problem{err: e}
}

func (p *problem) statusCode() int {
	if p.status != 0 {
		return p.status
	}
	return kindOf(p.err.Code).status
}

// appendJSON appends the problem of a request as an object.
func (p *problem) appendJSON(b []byte, requestID string) []byte {
	b = append(b, `{"type":"`...)
	b = append(b, problemTypePrefix...)
	b = append(b, p.err.Code...)
	b = append(b, `","title":`...)
	b = appendString(b, kindOf(p.err.Code).title)
	b = append(b, `,"status":`...)
	b = strconv.AppendInt(b, int64(p.statusCode()), 10)
	b = p.appendMembers(b)
	b = appendString(append(b, `,"request_id":`...), requestID)
	if p.guard > 0 {
		b = append(b, `,"failed_guard":`...)
		b = strconv.AppendInt(b, int64(p.guard-1), 10)
	}
	if p.op > 0 {
		b = append(b, `,"failed_op":`...)
		b = strconv.AppendInt(b, int64(p.op-1), 10)
	}
	if p.deleted > 0 {
		b = append(b, `,"deleted":`...)
		b = strconv.AppendInt(b, int64(p.deleted-1), 10)
	}
	if p.checks != nil {
		b = append(b, `,"checks":`...)
		b = appendChecks(b, p.checks)
	}
	return append(b, '}')
}

// appendMembers appends what a problem and a failed operation of a batch share.
func (p *problem) appendMembers(b []byte) []byte {
	e := p.err
	if e.Detail != "" {
		b = append(b, `,"detail":`...)
		b = appendString(b, e.Detail)
	}
	b = append(b, `,"code":`...)
	b = appendString(b, string(e.Code))
	if e.Outcome != kv.OutcomeNone {
		b = append(b, `,"outcome":`...)
		b = appendString(b, string(e.Outcome))
	}
	b = append(b, `,"retryable":`...)
	b = strconv.AppendBool(b, e.Retryable())
	if e.Code == kv.CodeConditionFailed || e.Code == kv.CodeCursorExpired {
		b = append(b, `,"version":"`...)
		b = strconv.AppendUint(b, uint64(e.Version), 10)
		b = append(b, '"')
	}
	if e.Shard != 0 {
		b = append(b, `,"shard":`...)
		b = strconv.AppendUint(b, uint64(e.Shard), 10)
	}
	if p.limit > 0 {
		b = append(b, `,"limit":`...)
		b = strconv.AppendInt(b, p.limit, 10)
	}
	return b
}

// setProblemHeaders sets the headers of every response whose body is a problem.
func setProblemHeaders(h http.Header, status int, body []byte) {
	h["Content-Type"] = headerProblem
	h["Content-Length"] = []string{strconv.Itoa(len(body))} // or a flush would send it in chunks
	h["Cache-Control"] = headerNoStore
	h["X-Content-Type-Options"] = headerNoSniff
	if status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable {
		h["Retry-After"] = headerRetryAfter
	}
}

// fail answers with a problem. Nothing of the response was written before.
func (x *exchange) fail(err error) {
	read := x.method == http.MethodGet || x.method == http.MethodHead || x.readOnly
	p := asProblem(err, read)
	status := p.statusCode()
	x.code, x.outcome = p.err.Code, p.err.Outcome
	if x.failAsEvent(p) {
		return
	}
	if status == http.StatusInternalServerError {
		x.s.log.Error("request failed", "request_id", x.id, "method", x.method, "route", x.route, "code", string(p.err.Code), "error", err)
	}
	h := x.w.Header()
	// A header of the body that the handler did not write.
	delete(h, "Content-Security-Policy")
	x.buf = p.appendJSON(x.buf[:0], x.id)
	setProblemHeaders(h, status, x.buf)
	if h["Retry-After"] != nil && p.seconds > 1 {
		h["Retry-After"] = []string{strconv.Itoa(p.seconds)}
	}
	if status == http.StatusUnauthorized {
		h["Www-Authenticate"] = headerChallenge
		if p.invalid {
			h["Www-Authenticate"] = headerInvalidToken
		}
	}
	if p.allow != "" {
		h["Allow"] = []string{p.allow}
	}
	if p.err.Shard != 0 {
		h["Quorate-Shard"] = []string{p.err.Shard.String()}
	}
	if p.err.Code == kv.CodeConditionFailed && p.err.Version != 0 {
		h["Etag"] = []string{`"` + p.err.Version.String() + `"`}
	}
	if (p.close || x.bodyAhead()) && x.r.ProtoMajor == 1 { // HTTP/2 would end with all streams of the connection
		h["Connection"] = headerClose
	}
	x.WriteHeader(status)
	x.writeBody(x.buf)
}
