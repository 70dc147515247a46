package httpd

import (
	"bytes"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Fields of one operation, in transactions and batches.
const (
	fOp = iota
	fKey
	fKeyB64
	fValue
	fValueB64
	fTTL
	fContentType
	fDelta
	fIfMatch
	fIfAbsent
	fKeepExpiry
	fLease
)

// opSchema lists the operations that a body may have, and their fields.
type opSchema struct {
	names fields
	ops   map[string]opRule
}

// opRule is one operation.
type opRule struct {
	kind     kvpb.OpKind
	needs    uint32 // fields that must be there, beside op and a key
	may      uint32 // fields that may
	hasValue bool
}

// opSchemas returns the operations of transactions and of batches. A batch has
// conditions beside the operation, because it has no guards; a get there would
// be a read through the log, so reads of many keys go to /v1/query.
func opSchemas() (txn, batch opSchema) {
	names := fields{"op", "key", "key_b64", "value", "value_b64", "ttl", "content_type", "delta", "if_match", "if_absent", "keep_expiry", "lease"}
	rules := func(also uint32) map[string]opRule {
		return map[string]opRule{
			"put":    {kind: kvpb.OpKind_OP_PUT, may: 1<<fTTL | 1<<fKeepExpiry | 1<<fLease | 1<<fContentType | also, hasValue: true},
			"delete": {kind: kvpb.OpKind_OP_DELETE, may: also &^ (1 << fIfAbsent)},
			"add":    {kind: kvpb.OpKind_OP_ADD, needs: 1 << fDelta, may: 1<<fTTL | 1<<fKeepExpiry | 1<<fLease | also},
			"touch":  {kind: kvpb.OpKind_OP_TOUCH, needs: 1 << fTTL, may: also &^ (1 << fIfAbsent)},
		}
	}
	batch = opSchema{names: names, ops: rules(1<<fIfMatch | 1<<fIfAbsent)}
	txn = opSchema{names: names, ops: rules(1<<fIfMatch | 1<<fIfAbsent)}
	txn.ops["get"] = opRule{kind: kvpb.OpKind_OP_GET}
	return txn, batch
}

// opsReader reads operations and counts what they hold.
type opsReader struct {
	reader
	schema *opSchema
	ops    int // operations and guards so far
	bytes  int // their keys and values
}

// charge counts one more operation or guard against the limits of a command.
func (r *opsReader) charge(key, value []byte) {
	r.ops++
	r.bytes += len(key) + len(value)
	switch {
	case r.err != nil:
	case r.ops > kv.OpsMax:
		r.tooMany(kv.OpsMax)
	case r.bytes > kv.CommandBytesMax:
		r.fail("keys and values have more than " + strconv.Itoa(kv.CommandBytesMax) + " bytes together")
		r.err.err.Code, r.err.limit = kv.CodeTooLarge, kv.CommandBytesMax
	}
}

// op reads one operation and, in a batch, the guards beside it.
func (r *opsReader) op() (op *kvpb.Op, guards []*kvpb.Guard) {
	op = &kvpb.Op{}
	var name []byte
	var ifAbsent bool
	var match *kvpb.Guard
	seen := r.object(r.schema.names, func(i int) {
		switch i {
		case fOp:
			name = r.str()
		case fKey:
			op.Key = r.key(r.str())
		case fKeyB64:
			op.Key = r.key(r.base64())
		case fValue:
			op.Value = r.value(r.str())
		case fValueB64:
			op.Value = r.value(r.base64())
		case fTTL:
			op.TtlMs = r.ttl(touchMillis)
		case fContentType:
			op.ContentType = r.contentType()
		case fDelta:
			op.Delta = r.int64()
		case fIfMatch:
			match = r.ifMatch()
		case fIfAbsent:
			ifAbsent = r.boolean()
		case fKeepExpiry:
			op.KeepExpiry = r.boolean()
		case fLease:
			if op.Lease = r.int64(); op.Lease == 0 {
				r.fail("want the id of a lease, which is not 0")
			}
		}
	})
	if r.err != nil {
		return op, nil
	}
	rule, ok := r.schema.ops[string(name)]
	if !ok {
		r.fail("op: want one of " + r.schema.known() + ", not " + quoted(name))
		return op, nil
	}
	op.Kind = rule.kind
	r.check(rule, string(name), seen)
	if seen&(1<<fTTL) != 0 && op.TtlMs == 0 && op.Kind != kvpb.OpKind_OP_TOUCH {
		r.fail("ttl: only touch takes 0, to remove the expiry")
	}
	if match != nil {
		match.Key = op.Key
		guards = append(guards, match)
	}
	if ifAbsent {
		guards = append(guards, &kvpb.Guard{Key: op.Key, Kind: kvpb.GuardKind_GUARD_ABSENT})
	}
	r.charge(op.Key, op.Value)
	return op, guards
}

func (s *opSchema) known() string {
	if _, ok := s.ops["get"]; ok {
		return "put, delete, add, touch, get"
	}
	return "put, delete, add, touch"
}

// check fails unless the fields that were given fit the operation's rule.
func (r *opsReader) check(rule opRule, name string, seen uint32) {
	const keys, values = 1<<fKey | 1<<fKeyB64, 1<<fValue | 1<<fValueB64
	if k := seen & keys; k == 0 || k == keys {
		r.fail("want either key or key_b64")
	}
	if v := seen & values; rule.hasValue && (v == 0 || v == values) {
		r.fail(name + ": want either value or value_b64")
	}
	allowed := 1<<fOp | keys | rule.needs | rule.may
	if rule.hasValue {
		allowed |= values
	}
	for i, field := range r.schema.names {
		if rule.needs&^seen&(1<<i) != 0 {
			r.fail(name + ": a field is missing: " + field)
		}
		if seen&^allowed&(1<<i) != 0 {
			r.fail(name + " takes no " + field)
		}
	}
}

func (r *opsReader) ttl(parse func(string) (int64, error)) int64 {
	text := r.str()
	if r.err != nil {
		return 0
	}
	ms, err := parse(string(text))
	if err != nil {
		r.fail("want a duration like 30s, at least 1ms and at most " + kv.TTLMax.String())
	}
	return ms
}

func (r *opsReader) contentType() string {
	ct := string(r.str())
	if err := checkContentType(ct); err != nil && r.err == nil {
		r.fail("want printable ASCII of at most " + strconv.Itoa(kv.ContentTypeBytesMax) + " bytes")
	}
	return ct
}

// int64 reads a whole number of 64 bits, written as a number or as a string: many
// programs cannot write JSON numbers above 2^53 exactly.
func (r *opsReader) int64() int64 {
	var text string
	if r.next() == '"' {
		text = string(r.str())
	} else {
		text = r.numberToken()
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		r.fail("want a whole number of 64 bits, or a string with one")
	}
	return n
}

// ifMatch reads "*", a version, or an array of versions.
func (r *opsReader) ifMatch() *kvpb.Guard {
	g := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_VERSION_EQ}
	if r.next() == '[' {
		r.array(tagsMax, func(int) { g.Versions = append(g.Versions, uint64(r.version())) })
		if len(g.Versions) == 0 {
			r.fail("want at least one version")
		}
		return g
	}
	text := r.str()
	if string(text) == "*" {
		g.Kind = kvpb.GuardKind_GUARD_EXISTS
		return g
	}
	v, err := kv.ParseVersion(string(text))
	if err != nil {
		r.fail(`want "*", a version, or an array of versions`)
	}
	g.Versions = []uint64{uint64(v)}
	return g
}

// Fields of a guard.
const (
	gKey = iota
	gKeyB64
	gVersion
	gExists
	gValue
	gValueB64
	gAtLeast
	gAtMost
	gRange          // the first of six words
	gUnchangedSince = gRange + 6
)

// guard reads one guard of a transaction: a key and one thing that must be true
// of it, or a range that must not have changed.
func (r *opsReader) guard(names fields) *kvpb.Guard {
	g := &kvpb.Guard{}
	var words rangeFields
	seen := r.object(names, func(i int) {
		switch i {
		case gKey:
			g.Key = r.key(r.str())
		case gKeyB64:
			g.Key = r.key(r.base64())
		case gVersion:
			g.Kind, g.Versions = kvpb.GuardKind_GUARD_VERSION_EQ, []uint64{uint64(r.version())}
		case gExists:
			g.Kind = kvpb.GuardKind_GUARD_ABSENT
			if r.boolean() {
				g.Kind = kvpb.GuardKind_GUARD_EXISTS
			}
		case gValue:
			g.Kind, g.Value = kvpb.GuardKind_GUARD_VALUE_EQ, r.value(r.str())
		case gValueB64:
			g.Kind, g.Value = kvpb.GuardKind_GUARD_VALUE_EQ, r.value(r.base64())
		case gAtLeast:
			g.Kind, g.Bound = kvpb.GuardKind_GUARD_AT_LEAST, r.int64()
		case gAtMost:
			g.Kind, g.Bound = kvpb.GuardKind_GUARD_AT_MOST, r.int64()
		case gUnchangedSince:
			g.Kind, g.Versions = kvpb.GuardKind_GUARD_UNCHANGED, []uint64{uint64(r.version())}
		default:
			r.rangeField(&words, i-gRange)
		}
	})
	if seen>>gRange != 0 {
		r.rangeGuard(g, &words, seen)
		return g
	}
	const keys = 1<<gKey | 1<<gKeyB64
	if k := seen & keys; k == 0 || k == keys {
		r.fail("want either key or key_b64")
	}
	switch seen &^ keys {
	case 1 << gVersion, 1 << gExists, 1 << gValue, 1 << gValueB64, 1 << gAtLeast, 1 << gAtMost:
	default:
		r.fail("want exactly one of version, exists, value, value_b64, at_least, at_most")
	}
	r.charge(g.Key, g.Value)
	return g
}

// rangeGuard completes a guard on a range.
func (r *opsReader) rangeGuard(g *kvpb.Guard, words *rangeFields, seen uint32) {
	if ranged := words.hasPrefix || words.hasStart || words.hasEnd; !ranged || seen&(1<<gRange-1) != 0 || seen>>gUnchangedSince != 1 {
		r.fail("want a range and unchanged_since, or a key and what must be true of it")
	}
	start, end, err := words.bounds()
	if err != nil {
		r.fail(err.Error())
	}
	span := kv.Span{Start: start, End: end}.Bounded()
	if g.Key, g.EndKey = span.Start, span.End; bytes.Compare(g.Key, g.EndKey) >= 0 {
		r.fail("the range is empty")
	}
	r.charge(g.Key, g.EndKey)
}
