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

// identity is the part of a Request that knows who the caller is, and decides what the caller may do.
type identity struct {
	g          *Gateway
	need       Need
	commonName string             // see TokenOfCertificate
	who        *access.Credential // nil: not identified
	ops        []access.Op        // scratch
}

// Token returns the caller's token, nil if there is none.
func (id *identity) Token() *kv.Token {
	if id.who == nil {
		return nil
	}
	return &id.who.Token
}

// Known reports whether the caller may learn more than that there is a server.
func (id *identity) Known() bool { return id.g.Open() || id.who != nil }

func (id *identity) authorize(token string, noToken error) error {
	if id.g.Open() {
		return nil
	}
	err := noToken
	if err == nil {
		err = id.identify(token)
	} else if id.commonName != "" {
		err = id.identifyCertificate()
	}
	if id.need == NeedNothing {
		return nil // an invalid token is as good as none
	}
	if err != nil {
		return err
	}
	if l := id.who.Limiter; l != nil && !l.AllowN(id.g.opts.Now(), 1) {
		return &Refusal{
			Err:          refuse(kv.CodeOverloaded, "the token may make "+strconv.FormatFloat(float64(l.Limit()), 'g', -1, 64)+" requests a second at each node"),
			RetrySeconds: int(math.Ceil(1 / float64(l.Limit()))),
		}
	}
	switch id.need {
	case NeedToken, NeedLastToken, NeedKeys:
		return nil
	case NeedView:
		return id.may(access.Op{Act: access.View})
	case NeedAdmin:
		return id.may(access.Op{Act: access.Administer})
	default:
		return id.may(access.Op{Act: access.Unlisted})
	}
}

// identify finds the caller by the text of a token.
func (id *identity) identify(text string) error {
	table, err := id.g.opts.Access.Table()
	if err != nil {
		return id.identifyLast(text, err)
	}
	who, why := table.Find(text, id.g.opts.Now().UnixMilli())
	switch why {
	case access.Unknown:
		return unauthenticated("the token is unknown or was revoked")
	case access.Expired:
		return unauthenticated("the token has expired")
	}
	id.who = who
	return nil
}

// identifyCertificate finds the caller by the common name of its certificate.
func (id *identity) identifyCertificate() error {
	table, err := id.g.opts.Access.Table()
	if err != nil {
		return err
	}
	if id.who = table.FindCertificate(id.commonName, id.g.opts.Now().UnixMilli()); id.who == nil {
		return refuse(kv.CodeForbidden, "no token stands for this certificate")
	}
	return nil
}

// identifyLast is identify on a node whose tokens are out of date. It returns stale unless the request
// allows that and the token was valid: an unknown one may have been created since.
func (id *identity) identifyLast(text string, stale error) error {
	if last, ok := id.g.opts.Access.(LastAccess); ok && id.need == NeedLastToken {
		id.who, _ = last.LastTable().Find(text, id.g.opts.Now().UnixMilli())
	}
	if id.who == nil {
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
func (id *identity) may(ops ...access.Op) error {
	if id.g.Open() {
		return nil
	}
	for i := range ops {
		if id.who == nil || !id.who.Policy.Allows(ops[i]) {
			return forbidden(ops[i].Needs())
		}
	}
	return nil
}

// StillAllowed checks, during a long request, that the caller's token is still valid.
func (id *identity) StillAllowed() error {
	if id.g.Open() {
		return nil
	}
	table, err := id.g.opts.Access.Table()
	switch {
	case err != nil:
		return err
	case id.who == nil || !table.Holds(id.who, id.g.opts.Now().UnixMilli()):
		return unauthenticated("the token was revoked or has expired")
	}
	return nil
}

// mayRead returns an error unless the caller may read all keys of the ranges.
func (id *identity) mayRead(spans ...kv.Span) error {
	for _, s := range spans {
		if err := id.may(access.Op{Act: access.Read, Ranged: true, Key: s.Start, End: s.End}); err != nil {
			return err
		}
	}
	return nil
}

// opsKept bounds the operations whose memory is kept for the next request.
const opsKept = 64

// mayAll returns an error unless the caller may do all of the operations, which are in its scratch
// memory.
func (id *identity) mayAll(ops []access.Op) error {
	err := id.may(ops...)
	clear(ops)
	if cap(ops) <= opsKept {
		id.ops = ops[:0]
	}
	return err
}

// MayRead returns an error unless the caller may read all keys of a range.
func (id *identity) MayRead(keys kv.Span) error { return id.mayRead(keys) }

// TokenOfCertificate makes Admit identify a caller without a token by the common name of its
// certificate, which the edge has verified.
func (id *identity) TokenOfCertificate(commonName string) { id.commonName = commonName }
