package access

import (
	"bytes"
	"slices"
	"sort"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Act is a kind of operation.
type Act uint8

const (
	// Read and Write are about keys.
	Read Act = iota
	Write
	// View reads the cluster's state: nodes, shards and their bounds, which are keys. It
	// requires permission to read all keys, or to administer.
	View
	// Administer changes the cluster or its tokens.
	Administer
	// Unlisted is a kind of condition or operation that this package does not know. It may reach
	// other keys than its own, so no policy allows it.
	Unlisted
)

// Op is one operation of a request. Only Read and Write name keys: Key alone, or with
// Ranged all keys in [Key, End), an empty End having no bound.
type Op struct {
	Act    Act
	Ranged bool
	Any    bool // with Ranged: one key of the range is enough
	Key    []byte
	End    []byte
}

// keyShownMax bounds what Needs repeats of a key.
const keyShownMax = 64

// Needs returns the role that allows the operation, and on which keys, in words.
func (op *Op) Needs() string {
	role := kv.RoleReader
	switch op.Act {
	case Write:
		role = kv.RoleWriter
	case View:
		return "the role reader on all keys, or admin"
	case Administer:
		return "the role admin"
	case Unlisted:
		return "a role that no token has"
	}
	text := "the role " + string(role) + " on "
	show := func(key []byte) string { return strconv.Quote(string(key[:min(len(key), keyShownMax)])) }
	end := kv.PrefixEnd(op.Key)
	switch {
	case op.Any:
		return text + "a key with the prefix " + show(op.Key)
	case !op.Ranged:
		return text + "the key " + show(op.Key)
	case len(op.Key) == 0 && len(op.End) == 0:
		return text + "all keys"
	case end != nil && bytes.Equal(end, op.End):
		return text + "the prefix " + show(op.Key)
	case len(op.End) == 0:
		return text + "all keys from " + show(op.Key) + " on"
	default:
		return text + "all keys from " + show(op.Key) + " to " + show(op.End)
	}
}

// Policy is the compiled grants of one token. It is immutable.
type Policy struct {
	read, write spans
	administer  bool
}

// NewPolicy compiles grants. Any list of grants has a policy.
func NewPolicy(grants []kv.Grant) *Policy {
	p := &Policy{read: allowed(grants, 1), write: allowed(grants, 2)}
	for i := range grants {
		switch g := &grants[i]; {
		case g.Role != kv.RoleAdmin:
		case g.Deny:
			p.administer = false
			return p
		case len(g.Prefix) == 0:
			p.administer = true
		}
	}
	return p
}

// Allows decides over all operations of a request: it is true if each is allowed.
func (p *Policy) Allows(ops ...Op) bool {
	for i := range ops {
		if !p.allows(&ops[i]) {
			return false
		}
	}
	return true
}

// Writable returns the keys that may be written, in ascending order.
func (p *Policy) Writable() []*kvpb.KeyRange {
	out := make([]*kvpb.KeyRange, len(p.write))
	for i, s := range p.write {
		out[i] = &kvpb.KeyRange{Start: s.start, End: s.end}
	}
	return out
}

// Readable returns the parts of a range that may be read, in ascending order.
func (p *Policy) Readable(within kv.Span) (out []kv.Span) {
	for _, s := range p.read {
		part := kv.Span{Start: s.start, End: s.end}
		if !part.Overlaps(within) {
			continue
		}
		if bytes.Compare(within.Start, part.Start) > 0 {
			part.Start = within.Start
		}
		if len(within.End) > 0 && part.Contains(within.End) {
			part.End = within.End
		}
		out = append(out, part)
	}
	return out
}

func (p *Policy) allows(op *Op) bool {
	switch op.Act {
	case Read:
		return p.read.cover(op)
	case Write:
		return p.write.cover(op)
	case View:
		return p.administer || p.read.cover(&Op{Ranged: true})
	case Administer:
		return p.administer
	default:
		return false
	}
}

// level orders roles; 0 is none.
func level(r kv.TokenRole) int {
	switch r {
	case kv.RoleReader:
		return 1
	case kv.RoleWriter:
		return 2
	case kv.RoleAdmin:
		return 3
	default:
		return 0
	}
}

// span is the keys in [start, end); an empty end has no bound.
type span struct{ start, end []byte }

// spans are disjoint, ascending, and no two of them touch. So a range is within all
// of them together exactly if it is within one.
type spans []span

// cover reports whether all keys that an operation names are within.
func (s spans) cover(op *Op) bool {
	if op.Any {
		return slices.ContainsFunc(s, func(one span) bool {
			return kv.Span{Start: op.Key, End: op.End}.Overlaps(kv.Span{Start: one.start, End: one.end})
		})
	}
	i := sort.Search(len(s), func(i int) bool { return bytes.Compare(s[i].start, op.Key) > 0 }) - 1
	if op.Ranged && len(op.End) > 0 && bytes.Compare(op.End, op.Key) <= 0 {
		return true // it has no keys
	}
	if i < 0 {
		return false
	}
	end := s[i].end
	switch {
	case len(end) == 0:
		return true
	case !op.Ranged:
		return bytes.Compare(op.Key, end) < 0
	default:
		return len(op.End) > 0 && bytes.Compare(op.End, end) <= 0
	}
}

// edge is where the grants on one prefix begin or end to count.
type edge struct {
	at          []byte
	last        bool // above all keys
	allow, deny int  // how many more or fewer count from here on
}

// allowed returns the keys on which a level is allowed and not denied. It sweeps over the
// bounds of all prefixes and counts the grants that apply.
func allowed(grants []kv.Grant, want int) spans {
	var edges []edge
	for i := range grants {
		g := &grants[i]
		var e edge
		switch l := level(g.Role); {
		case l == 0:
			continue
		case g.Deny && l <= want:
			e.deny = 1
		case !g.Deny && l >= want:
			e.allow = 1
		default:
			continue
		}
		e.at = g.Prefix
		end := kv.PrefixEnd(g.Prefix)
		edges = append(edges, e, edge{at: end, last: end == nil, allow: -e.allow, deny: -e.deny})
	}
	slices.SortFunc(edges, func(a, b edge) int {
		if a.last != b.last {
			if a.last {
				return 1
			}
			return -1
		}
		return bytes.Compare(a.at, b.at)
	})
	return sweep(edges)
}

// sweep returns the spans between sorted edges.
func sweep(edges []edge) spans {
	var out spans
	allow, deny, open := 0, 0, false
	for i, e := range edges {
		allow, deny = allow+e.allow, deny+e.deny
		if i+1 < len(edges) && edges[i+1].last == e.last && bytes.Equal(edges[i+1].at, e.at) {
			continue // edges at the same key count together
		}
		switch holds := allow > 0 && deny == 0; {
		case holds && !open:
			out = append(out, span{start: bytes.Clone(e.at)})
		case !holds && open && !e.last:
			out[len(out)-1].end = bytes.Clone(e.at)
		}
		open = allow > 0 && deny == 0
	}
	return out
}
