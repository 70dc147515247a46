package gateway

import (
	"math"
	"strconv"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
)

// Need is what a request demands of its caller on a node with tokens.
type Need uint8

// The needs.
const (
	NeedUnsaid    Need = iota // no caller is allowed: the edge has declared nothing
	NeedNothing               // probes, and the description of the API
	NeedToken                 // any token
	NeedLastToken             // any token, also by a list that is out of date
	NeedKeys                  // any token; what it may do is decided when the keys are known
	NeedView                  // to look at the cluster
	NeedAdmin                 // to change it
)

// Token returns the caller's token, nil if there is none.
func (r *Request) Token() *kv.Token {
	if r.who == nil {
		return nil
	}
	return &r.who.Token
}

// Known reports whether the caller may learn more than that there is a server.
func (r *Request) Known() bool { return r.g.Open() || r.who != nil }

func (r *Request) authorize(token string, noToken error) error {
	if r.g.Open() {
		return nil
	}
	err := noToken
	if err == nil {
		err = r.identify(token)
	} else if r.commonName != "" {
		err = r.identifyCertificate()
	}
	if r.info.Need == NeedNothing {
		return nil // an invalid token is as good as none
	}
	if err != nil {
		return err
	}
	if l := r.who.Limiter; l != nil && !l.AllowN(r.g.opts.Now(), 1) {
		return &Refusal{
			Err:          refuse(kv.CodeOverloaded, "the token may make "+strconv.FormatFloat(float64(l.Limit()), 'g', -1, 64)+" requests a second at each node"),
			RetrySeconds: int(math.Ceil(1 / float64(l.Limit()))),
		}
	}
	switch r.info.Need {
	case NeedToken, NeedLastToken, NeedKeys:
		return nil
	case NeedView:
		return r.may(access.Op{Act: access.View})
	case NeedAdmin:
		return r.may(access.Op{Act: access.Administer})
	default:
		return r.may(access.Op{Act: access.Unlisted})
	}
}

// identify finds the caller by the text of a token.
func (r *Request) identify(text string) error {
	table, err := r.g.opts.Access.Table()
	if err != nil {
		return r.identifyLast(text, err)
	}
	who, why := table.Find(text, r.g.opts.Now().UnixMilli())
	switch why {
	case access.Unknown:
		return unauthenticated("the token is unknown or was revoked")
	case access.Expired:
		return unauthenticated("the token has expired")
	}
	r.who = who
	return nil
}

// identifyCertificate finds the caller by the common name of its certificate.
func (r *Request) identifyCertificate() error {
	table, err := r.g.opts.Access.Table()
	if err != nil {
		return err
	}
	if r.who = table.FindCertificate(r.commonName, r.g.opts.Now().UnixMilli()); r.who == nil {
		return refuse(kv.CodeForbidden, "no token stands for this certificate")
	}
	return nil
}

// identifyLast is identify on a node whose tokens are out of date. It returns stale unless the request
// allows that and the token was valid: an unknown one may have been created since.
func (r *Request) identifyLast(text string, stale error) error {
	if last, ok := r.g.opts.Access.(LastAccess); ok && r.info.Need == NeedLastToken {
		r.who, _ = last.LastTable().Find(text, r.g.opts.Now().UnixMilli())
	}
	if r.who == nil {
		return stale
	}
	return nil
}

func unauthenticated(detail string) error {
	return &Refusal{Err: refuse(kv.CodeUnauthenticated, detail), BadToken: true}
}

// forbidden returns the refusal of a request. It names only what the request asked for:
// a caller must not learn what else there is.
func forbidden(needs string) error {
	return refuse(kv.CodeForbidden, "the token does not allow this: it needs "+needs)
}

// may returns an error unless the caller's token allows all of the operations.
func (r *Request) may(ops ...access.Op) error {
	if r.g.Open() {
		return nil
	}
	for i := range ops {
		if r.who == nil || !r.who.Policy.Allows(ops[i]) {
			return forbidden(ops[i].Needs())
		}
	}
	return nil
}

// StillAllowed checks, during a long request, that the caller's token is still valid.
func (r *Request) StillAllowed() error {
	if r.g.Open() {
		return nil
	}
	table, err := r.g.opts.Access.Table()
	switch {
	case err != nil:
		return err
	case r.who == nil || !table.Holds(r.who, r.g.opts.Now().UnixMilli()):
		return unauthenticated("the token was revoked or has expired")
	}
	return nil
}

// mayRead returns an error unless the caller may read all keys of the ranges.
func (r *Request) mayRead(spans ...kv.Span) error {
	for _, s := range spans {
		if err := r.may(access.Op{Act: access.Read, Ranged: true, Key: s.Start, End: s.End}); err != nil {
			return err
		}
	}
	return nil
}

// opsKept bounds the operations whose memory is kept for the next request.
const opsKept = 64

// mayAll returns an error unless the caller may do all of the operations, which are in its scratch
// memory.
func (r *Request) mayAll(ops []access.Op) error {
	err := r.may(ops...)
	clear(ops)
	if cap(ops) <= opsKept {
		r.ops = ops[:0]
	}
	return err
}
