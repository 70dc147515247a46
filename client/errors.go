package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/quorate-db/quorate/kv"
)

// Error is what every call of this package fails with, apart from a mistake in
// its arguments that could not be sent.
type Error struct {
	// Code is why, Outcome what became of a write (kv.OutcomeNone for reads).
	Code    kv.Code
	Outcome kv.Outcome

	// Retryable: the same call may succeed later. Under kv.OutcomeUnknown that is
	// only safe with the same idempotency key, or if it does not matter that the
	// write may be applied twice.
	Retryable bool

	Status     int           // of HTTP; 0 if no answer came
	Detail     string        // in words
	Version    kv.Version    // kv.CodeConditionFailed: the key's current version, 0 if it does not exist
	Limit      int64         // the limit that was exceeded, if one was
	RetryAfter time.Duration // what the server asks to wait
	Endpoint   string        // the endpoint of the last attempt, "host:port"
	RequestID  string        // of the last attempt, as in the node's log and `quorate slow`; "" if no answer came
	Attempts   int           // how many were made
	Cause      error         // the failure of the connection, or the context's error

	// IdempotencyKey is that of the failed write. Pass it to the same call to apply the write once. It is ""
	// if there is none, as for a put without options that has shared a request with others.
	IdempotencyKey string

	// Commit is set if Transact does not know whether its writes were applied. Pass it to Client.Txn, which
	// applies them once. If a condition then fails, they were not applied: call Transact again.
	Commit *Txn

	body []byte // of the answer
}

// Error returns the detail together with code, outcome and endpoint. If the cause lies in the cluster,
// it adds the request id.
func (e *Error) Error() string {
	text := string(e.Code)
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	if e.Outcome == kv.OutcomeUnknown {
		text += " (the write may or may not have been applied)"
	}
	if e.Endpoint != "" && e.Status == 0 {
		text += " [" + e.Endpoint + "]"
	}
	if e.RequestID != "" && (e.Status >= http.StatusInternalServerError || e.Status == http.StatusTooManyRequests) {
		text += " [request " + e.RequestID + "]"
	}
	return text
}

// doubt turns the error of a write into one whose outcome is unknown because of an earlier attempt.
func (e *Error) doubt() {
	if e.Outcome != kv.OutcomeUnknown {
		e.Detail = fmt.Sprintf("an earlier attempt may have been applied; the last one: %s: %s", e.Code, e.Detail)
		e.Code, e.Outcome, e.Retryable = kv.CodeOutcomeUnknown, kv.OutcomeUnknown, true
	}
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// StableText returns the text of err without the request id, so that repeated failures have the same text.
func StableText(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return strings.Replace(err.Error(), " [request "+e.RequestID+"]", "", 1)
	}
	return err.Error()
}

// CodeOf returns the code of err, "" if it is nil or not an *Error.
func CodeOf(err error) kv.Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// OutcomeOf returns whether the write that failed with err was applied.
func OutcomeOf(err error) kv.Outcome {
	var e *Error
	switch {
	case err == nil:
		return kv.OutcomeNone
	case errors.As(err, &e):
		return e.Outcome
	default:
		return kv.OutcomeUnknown
	}
}

// IsNotFound reports whether the key, shard or node does not exist.
func IsNotFound(err error) bool { return CodeOf(err) == kv.CodeNotFound }

// IsConditionFailed: the condition of a write was false; Error.Version has the
// current version.
func IsConditionFailed(err error) bool { return CodeOf(err) == kv.CodeConditionFailed }

// IsFenceLost: the write was to be made under a lock that has expired or has another holder. See
// WithFence.
func IsFenceLost(err error) bool { return CodeOf(err) == kv.CodeFenceLost }

// IsConflict: the operation does not fit the stored value, or met another one.
func IsConflict(err error) bool { return CodeOf(err) == kv.CodeConflict }

// IsDenied: no token was given, it does not count, or it does not allow this.
func IsDenied(err error) bool {
	return CodeOf(err) == kv.CodeUnauthenticated || CodeOf(err) == kv.CodeForbidden
}

// IsOutcomeUnknown reports whether the write may or may not have been applied.
func IsOutcomeUnknown(err error) bool { return err != nil && OutcomeOf(err) == kv.OutcomeUnknown }

// IsUnavailable reports whether no node could serve the request in time. It was certainly not
// applied.
func IsUnavailable(err error) bool {
	switch CodeOf(err) {
	case kv.CodeUnavailable, kv.CodeDraining, kv.CodeOverloaded, kv.CodeTimeout,
		kv.CodeNotLeader, kv.CodeNoReplica, kv.CodeWrongShard:
		return !IsOutcomeUnknown(err)
	}
	return false
}

// problem is the body of a failure, application/problem+json (RFC 9457).
type problem struct {
	problemFields
	Version decimal `json:"version"` // 0: the key is absent
}

type problemFields struct {
	Title     string `json:"title"`
	Status    int    `json:"status"`
	Detail    string `json:"detail"`
	Code      string `json:"code"`
	Outcome   string `json:"outcome"`
	Retryable *bool  `json:"retryable"`
	Limit     int64  `json:"limit"`
	RequestID string `json:"request_id"`
}

// decodeProblem makes an Error of an answer that is not a success. Answers that
// are not of Quorate's own making (a proxy, another server) are judged by status.
func decodeProblem(status int, body []byte, read bool) *Error {
	var p problem
	if err := json.Unmarshal(body, &p); err != nil || p.Code == "" {
		return foreignProblem(status, body, read)
	}
	e := p.toError(status, read)
	e.Version = kv.Version(p.Version)
	return e
}

func (p *problemFields) toError(status int, read bool) *Error {
	e := &Error{
		Code:    kv.Code(p.Code),
		Outcome: kv.Outcome(p.Outcome),
		Status:  status,
		Detail:  p.Detail,
		Limit:   p.Limit,

		RequestID: p.RequestID,
	}
	if e.Detail == "" {
		e.Detail = p.Title
	}
	if read {
		e.Outcome = kv.OutcomeNone
		if e.Code == kv.CodeOutcomeUnknown {
			e.Code = kv.CodeTimeout
		}
	} else if e.Outcome == kv.OutcomeNone {
		e.Outcome = outcomeOfStatus(status)
	}
	if p.Retryable != nil {
		e.Retryable = *p.Retryable
	} else {
		e.Retryable = (&kv.Error{Code: e.Code}).Retryable()
	}
	return e
}

// foreignTextMax bounds what an error repeats of an answer that is not Quorate's.
const foreignTextMax = 200

// foreignText returns the first line of an answer that is plain text, "" if it is not.
func foreignText(body []byte) string {
	line, _, _ := strings.Cut(strings.TrimSpace(string(body[:min(len(body), foreignTextMax)])), "\n")
	for _, r := range line {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return ""
		}
	}
	if strings.HasPrefix(line, "<") || strings.HasPrefix(line, "{") {
		return ""
	}
	return line
}

func foreignProblem(status int, body []byte, read bool) *Error {
	why := " without saying why"
	if text := foreignText(body); text != "" {
		why = ": " + text
	}
	e := &Error{
		Code:    codeOfStatus(status, read),
		Status:  status,
		Outcome: outcomeOfStatus(status),
		Detail:  fmt.Sprintf("answered %d %s%s", status, http.StatusText(status), why),
	}
	if read {
		e.Outcome = kv.OutcomeNone
	}
	e.Retryable = (&kv.Error{Code: e.Code}).Retryable()
	return e
}

// outcomeOfStatus is for answers that do not name an outcome. Only statuses by
// which a request was turned down count as not applied.
func outcomeOfStatus(status int) kv.Outcome {
	switch {
	case status >= 400 && status < 500 && status != http.StatusRequestTimeout, status == http.StatusServiceUnavailable,
		status == http.StatusInsufficientStorage:
		return kv.OutcomeNotApplied
	default:
		return kv.OutcomeUnknown
	}
}

func codeOfStatus(status int, read bool) kv.Code {
	switch status {
	case http.StatusUnauthorized:
		return kv.CodeUnauthenticated
	case http.StatusForbidden:
		return kv.CodeForbidden
	case http.StatusNotFound:
		return kv.CodeNotFound
	case http.StatusConflict:
		return kv.CodeConflict
	case http.StatusGone:
		return kv.CodeVersionTooOld
	case http.StatusPreconditionFailed:
		return kv.CodeConditionFailed
	case http.StatusRequestEntityTooLarge:
		return kv.CodeTooLarge
	case http.StatusRequestURITooLong:
		return kv.CodeKeyTooLong
	case http.StatusUnprocessableEntity:
		return kv.CodeIdempotencyMismatch
	case http.StatusTooManyRequests:
		return kv.CodeOverloaded
	case http.StatusServiceUnavailable:
		return kv.CodeUnavailable
	case http.StatusInsufficientStorage:
		return kv.CodeStorageFull
	case http.StatusBadGateway, http.StatusGatewayTimeout, http.StatusRequestTimeout:
		if read {
			return kv.CodeTimeout
		}
		return kv.CodeOutcomeUnknown
	}
	if status >= 500 {
		return kv.CodeInternal
	}
	return kv.CodeInvalid
}
