package access

import (
	"crypto/subtle"
	"math"
	"strings"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/kv"
)

// Credential is a token as one node uses it.
type Credential struct {
	Token   kv.Token
	Policy  *Policy
	Limiter *rate.Limiter // nil: no limit
}

// Table holds all tokens of a cluster, compiled. It is immutable except for the state of its
// rate limiters. A request keeps using the table with which it began.
type Table struct {
	byID         map[string]*Credential
	byCommonName map[string][]*Credential
}

// NewTable compiles tokens. It reuses the unchanged ones of old, so that their rate limiters
// keep their state. Old may be nil.
func NewTable(tokens []kv.Token, old *Table) *Table {
	t := &Table{byID: make(map[string]*Credential, len(tokens)), byCommonName: map[string][]*Credential{}}
	for i := range tokens {
		id := tokens[i].ID
		// A token never changes: under the same id and hash it is the same.
		if c := old.get(id); c != nil && c.Token.Hash == tokens[i].Hash {
			t.byID[id] = c
			continue
		}
		c := &Credential{Token: tokens[i], Policy: NewPolicy(tokens[i].Grants)}
		if r := tokens[i].Rate; r > 0 {
			c.Limiter = rate.NewLimiter(rate.Limit(r), burst(r))
		}
		t.byID[id] = c
	}
	for i := range tokens {
		if name, ok := strings.CutPrefix(tokens[i].Name, certificatePrefix); ok {
			t.byCommonName[name] = append(t.byCommonName[name], t.byID[tokens[i].ID])
		}
	}
	return t
}

// burst returns how many requests may arrive at once: those of one second, at least one.
func burst(perSecond float64) int { return int(math.Ceil(perSecond)) }

func (t *Table) get(id string) *Credential {
	if t == nil {
		return nil
	}
	return t.byID[id]
}

// Len returns the number of tokens.
func (t *Table) Len() int { return len(t.byID) }

// Verdict is the reason why a token is not valid.
type Verdict string

const (
	// Unknown: the token does not exist, or was revoked.
	Unknown Verdict = "unknown"
	// Expired: the token existed until its time was over.
	Expired Verdict = "expired"
)

// Find returns the credential for a token's text, or the reason why it is not valid. Hashes are
// compared in constant time.
func (t *Table) Find(text string, nowMs int64) (*Credential, Verdict) {
	id, hash, ok := Parse(text)
	if !ok {
		return nil, Unknown
	}
	c := t.get(id)
	if c == nil || subtle.ConstantTimeCompare(c.Token.Hash[:], hash[:]) != 1 {
		return nil, Unknown
	}
	if c.Expired(nowMs) {
		return nil, Expired
	}
	return c, ""
}

// Holds reports whether the credential's token is still there and not expired.
func (t *Table) Holds(c *Credential, nowMs int64) bool {
	return t.get(c.Token.ID) == c && !c.Expired(nowMs)
}

// Expired reports whether the token's time is over.
func (c *Credential) Expired(nowMs int64) bool {
	return c.Token.ExpiresMs != 0 && nowMs >= c.Token.ExpiresMs
}
