package httpd

import (
	"strings"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Challenges of a 401 (RFC 6750).
var (
	headerChallenge    = []string{`Bearer realm="quorate"`}
	headerInvalidToken = []string{`Bearer realm="quorate", error="invalid_token"`}
)

// Refusals of a request without a usable token. Nothing changes them.
var (
	errNoToken  = refusal(kv.CodeUnauthenticated, "this node needs a token: send Authorization: Bearer TOKEN")
	errBadToken = &gateway.Refusal{BadToken: true, Err: &kv.Error{
		Code: kv.CodeUnauthenticated, Outcome: kv.OutcomeNotApplied,
		Detail: "the Authorization header holds no single token; send Bearer and the token, or the token as the password of Basic authentication",
	}}
)

// admit asks the gateway whether the request may go on, as far as its header tells.
func (x *exchange) admit() error {
	open := x.s.gateway.Open()
	token, noToken := "", error(errNoToken)
	if !open {
		token, noToken = x.token()
	}
	err := x.gate.Admit(token, noToken)
	if x.gate.Reserved() {
		x.w.Header()["Connection"] = headerClose // before anything is written, so also in refusals
	}
	if err == nil && open {
		return x.checkHost()
	}
	return err
}

// token returns the token in the Authorization header.
func (x *exchange) token() (string, error) {
	text, none, ok := access.FromHeader(x.r.Header["Authorization"])
	switch {
	case none:
		return "", errNoToken
	case !ok:
		return "", errBadToken
	}
	return text, nil
}

// targetBytesMax bounds how much of a path is logged.
const targetBytesMax = 64

// audit describes the request for the audit log. token is the caller's, or nil.
func (x *exchange) audit(token *kv.Token) AuditInfo {
	info := AuditInfo{
		Method: x.method, Route: x.route, Target: x.target, From: x.r.RemoteAddr,
		Status: x.status, Code: x.code, Outcome: x.outcome,
	}
	if token != nil {
		info.Token, info.Name = token.ID, token.Name
	}
	// A client may have sent a whole token instead of its id. It must not get into the log.
	if id := x.match.Vars["id"]; info.Target == "" && len(id) <= targetBytesMax && !strings.Contains(id, "qrt_") {
		info.Target = id
	}
	return info
}
