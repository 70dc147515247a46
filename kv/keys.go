package kv

import (
	"bytes"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// PrefixEnd returns the smallest key above all keys that begin with prefix, nil if there is none.
func PrefixEnd(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			end := bytes.Clone(prefix[:i+1])
			end[i]++
			return end
		}
	}
	return nil
}

// CheckKey returns an error with the given outcome if a key is empty or too long.
func CheckKey(key []byte, outcome Outcome) error {
	switch {
	case len(key) < KeyBytesMin:
		return Errorf(CodeInvalid, outcome, "a key may not be empty")
	case len(key) > KeyBytesMax:
		return Errorf(CodeKeyTooLong, outcome, "a key of %d bytes; the limit is %d", len(key), KeyBytesMax)
	}
	return nil
}

// CheckTxns returns an error if the transactions of one request exceed a limit, each alone or all
// together. The state machine refuses by the same limits, so all nodes must change them at once.
func CheckTxns(txns ...*kvpb.Txn) error {
	parts, size := 0, 0
	for _, txn := range txns {
		for g := range GuardsOf(txn) {
			if err := checkGuard(g); err != nil {
				return err
			}
		}
		for op := range OpsOf(txn) {
			if err := checkOp(op); err != nil {
				return err
			}
		}
		if err := checkStructure(txn); err != nil {
			return err
		}
		p, s := SizeOf(txn)
		parts, size = parts+p, size+s
	}
	switch {
	case parts > OpsMax:
		return Errorf(CodeTooLarge, OutcomeNotApplied, "%d conditions and operations; the limit is %d", parts, OpsMax)
	case size > CommandBytesMax:
		return Errorf(CodeTooLarge, OutcomeNotApplied, "%d bytes of keys and values; the limit is %d", size, CommandBytesMax)
	}
	return nil
}

// SizeOf returns what a transaction counts towards OpsMax and CommandBytesMax.
func SizeOf(txn *kvpb.Txn) (parts, size int) {
	for g := range GuardsOf(txn) {
		parts++
		size += len(g.GetKey()) + len(g.GetEndKey()) + len(g.GetValue()) + 8*len(g.GetVersions())
	}
	for op := range OpsOf(txn) {
		parts++
		size += len(op.GetKey()) + len(op.GetValue()) + len(op.GetEndKey())
	}
	for _, r := range txn.GetWritable() {
		size += len(r.Start) + len(r.End)
	}
	return max(1, parts), size
}

func checkGuard(g *kvpb.Guard) error {
	if err := CheckKey(g.GetKey(), OutcomeNotApplied); err != nil || g.Kind != kvpb.GuardKind_GUARD_UNCHANGED && g.Kind != kvpb.GuardKind_GUARD_COMPARE {
		return err
	}
	switch {
	case len(g.EndKey) > KeyBytesMax+1:
		return Errorf(CodeKeyTooLong, OutcomeNotApplied, "a bound of %d bytes; the limit is %d", len(g.EndKey), KeyBytesMax+1)
	case g.Kind == kvpb.GuardKind_GUARD_COMPARE:
		return checkCompare(g)
	case bytes.Compare(g.Key, g.EndKey) >= 0:
		return Errorf(CodeInvalid, OutcomeNotApplied, "the range of a condition is empty")
	case len(g.Versions) != 1:
		return Errorf(CodeInvalid, OutcomeNotApplied, "a condition on a range needs one version")
	}
	return nil
}

func checkOp(op *kvpb.Op) error {
	if opNeedsKeyspace(op) {
		if err := checkKeyspaceOp(op); err != nil {
			return err
		}
	}
	switch {
	case len(op.GetValue()) > ValueBytesMax:
		return Errorf(CodeTooLarge, OutcomeNotApplied, "a value of %d bytes; the limit is %d", len(op.Value), ValueBytesMax)
	case len(op.GetContentType()) > ContentTypeBytesMax:
		return Errorf(CodeInvalid, OutcomeNotApplied, "a content type of %d bytes; the limit is %d", len(op.ContentType), ContentTypeBytesMax)
	case op.GetTtlMs() < 0 || op.GetTtlMs() > TTLMax.Milliseconds() && op.Kind != kvpb.OpKind_OP_GRANT:
		return Errorf(CodeInvalid, OutcomeNotApplied, "a time to live of %d ms; want 0 to %d", op.TtlMs, TTLMax.Milliseconds())
	case op.GetKind() != kvpb.OpKind_OP_DELETE_RANGE:
		return CheckKey(op.GetKey(), OutcomeNotApplied)
	case max(len(op.Key), len(op.EndKey)) > KeyBytesMax+1: // the successor of the longest key is a bound too
		return Errorf(CodeKeyTooLong, OutcomeNotApplied, "a bound of %d bytes; the limit is %d", max(len(op.Key), len(op.EndKey)), KeyBytesMax+1)
	}
	return nil
}
