package store

import (
	"bytes"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// CheckCommand reports why Apply would refuse an encoded command, or stop at it,
// whatever the state is. A leader calls it before it proposes a command of another
// node, which may run another release: once the command is in the log, every replica
// that does not know it stops.
func CheckCommand(data []byte, versions uint32) error {
	d, _ := decodeCommand(kv.EntryCommand{Data: data, Versions: versions})
	switch {
	case d.unknown != "":
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "this release does not know %s; upgrade this node", d.unknown)
	case d.bad != "":
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed command: %s", d.bad)
	}
	return nil
}

// unknownPart returns the name of a part of the command that only a newer release knows, "" if
// there is none. Replicas of that release apply the command, so this one must not answer it
// (kv.EntryFormat).
func unknownPart(c *kvpb.Command) string {
	if c.Kind > kvpb.CommandKind_COMMAND_KEYSPACE {
		return fmt.Sprintf("command kind %d", c.Kind)
	}
	for _, t := range c.Txns {
		for g := range kv.GuardsOf(t) {
			if g.Kind > kvpb.GuardKind_GUARD_COMPARE {
				return fmt.Sprintf("guard kind %d", g.Kind)
			}
		}
		for op := range kv.OpsOf(t) {
			if op.Kind > kvpb.OpKind_OP_LOAD {
				return fmt.Sprintf("operation kind %d", op.Kind)
			}
		}
	}
	return ""
}

// checkCommand returns why a command can never be applied, "" if it can, and whether it
// iterates over ranges.
func checkCommand(c *kvpb.Command, versions uint32) (bad string, walks bool) {
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_WRITE:
		return checkWrite(c, versions)
	case kvpb.CommandKind_COMMAND_SWEEP:
		return checkSweep(c, versions), true
	default:
		if isShape(c.Kind) {
			return checkShape(c, versions), c.Kind == kvpb.CommandKind_COMMAND_KEYSPACE
		}
		if isAttempt(c.Kind) {
			return checkAttempt(c, versions), true
		}
		return fmt.Sprintf("command kind %d is not known", c.Kind), false
	}
}

func checkSweep(c *kvpb.Command, versions uint32) string {
	switch {
	case c.Sweep == nil:
		return "a sweep needs arguments"
	case len(c.Txns) > 0 || c.Request != nil || c.Attempt != nil:
		return "a sweep has no transactions, no request id and no attempt"
	case versions < 1:
		return "a sweep uses one version"
	case c.Sweep.ExpireBeforeMs < 0 || c.Sweep.RequestFloorMs < 0:
		return "a sweep's times may not be negative"
	case len(c.Sweep.ExpireKeys) > kv.OpsMax:
		return fmt.Sprintf("a sweep names at most %d keys", kv.OpsMax)
	}
	for _, key := range c.Sweep.ExpireKeys {
		if bad := checkKey(key); bad != "" {
			return bad
		}
	}
	for _, at := range c.Sweep.Forget {
		if at.Id == nil {
			return "a decision to forget needs the attempt's id"
		}
	}
	return ""
}

func checkWrite(c *kvpb.Command, versions uint32) (bad string, walks bool) {
	if len(c.Txns) == 0 {
		return "a write needs a transaction", false
	}
	if uint64(len(c.Txns)) > uint64(versions) {
		return fmt.Sprintf("%d transactions need as many versions, not %d", len(c.Txns), versions), false
	}
	if c.Sweep != nil || c.Shape != nil || c.Attempt != nil {
		return "a write has no arguments of another kind of command", false
	}
	if c.Request != nil && c.Request.IssuedMs < 0 {
		return "a request id's time may not be negative", false
	}
	if c.Request.GetWaits() && (len(c.Txns) > 1 || len(c.Ordinals) > 0) {
		return "a request that waits has one transaction", false
	}
	if bad := checkOrdinals(c); bad != "" {
		return bad, false
	}
	return checkTxns(c.Txns)
}

// checkTxns checks transactions; walks reports whether one of them iterates over a range.
func checkTxns(txns []*kvpb.Txn) (bad string, walks bool) {
	if err := kv.CheckTxns(txns...); err != nil {
		return kv.AsError(err).Detail, false
	}
	for _, t := range txns {
		for g := range kv.GuardsOf(t) {
			if g.Kind < kvpb.GuardKind_GUARD_EXISTS || g.Kind > kvpb.GuardKind_GUARD_COMPARE {
				return fmt.Sprintf("unknown guard kind %d", g.Kind), false
			}
			walks = walks || g.Kind == kvpb.GuardKind_GUARD_UNCHANGED
		}
		for op := range kv.OpsOf(t) {
			if op.Kind < kvpb.OpKind_OP_PUT || op.Kind > kvpb.OpKind_OP_LOAD {
				return fmt.Sprintf("unknown operation kind %d", op.Kind), false
			}
			walks = walks || op.Kind == kvpb.OpKind_OP_DELETE_RANGE
		}
	}
	return "", walks
}

// checkOrdinals checks what makes a write a part of a request.
func checkOrdinals(c *kvpb.Command) string {
	n := len(c.Ordinals)
	if n == 0 {
		return ""
	}
	if c.Request == nil || n != len(c.Txns) {
		return "a part needs a request id and a number for each transaction"
	}
	for i, o := range c.Ordinals {
		if i > 0 && o <= c.Ordinals[i-1] {
			return "the numbers of a part have to ascend"
		}
	}
	if c.Ordinals[n-1] >= kv.OpsMax {
		return fmt.Sprintf("a request has at most %d transactions", kv.OpsMax)
	}
	return ""
}

// checkKey returns why a key is refused, "" if it is within the limits.
func checkKey(key []byte) string {
	if err := kv.CheckKey(key, kv.OutcomeNotApplied); err != nil {
		return kv.AsError(err).Detail
	}
	return ""
}

// ownsAll reports whether everything a command names lies in the shard's range,
// and the shard is of the generation that the command asks for.
func (a *applier) ownsAll(c *kvpb.Command) bool {
	if c.Generation != 0 && c.Generation != a.st.desc.Generation {
		return false
	}
	for _, t := range c.Txns {
		for g := range kv.GuardsOf(t) {
			if !a.st.owns(g.Key) || !a.st.ownsEnd(g.EndKey) {
				return false
			}
		}
		for op := range kv.OpsOf(t) {
			if !a.st.owns(op.Key) || op.Kind == kvpb.OpKind_OP_DELETE_RANGE && !a.st.ownsEnd(op.EndKey) {
				return false
			}
		}
	}
	return true
}

// ownsEnd reports whether an exclusive end is within the range; empty always is.
func (s *state) ownsEnd(end []byte) bool {
	return len(end) == 0 || len(s.desc.End) == 0 || bytes.Compare(end, s.desc.End) <= 0
}
