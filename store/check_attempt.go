package store

import (
	"bytes"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// checkAttempt returns why a command of a transaction over several shards can never be applied.
func checkAttempt(c *kvpb.Command, versions uint32) string {
	at := c.Attempt
	decides := c.Kind == kvpb.CommandKind_COMMAND_DECIDE
	switch {
	case at.GetId() == nil || at.Id.Fingerprint != 0 || at.Id.IssuedMs < 0:
		return "an attempt needs an id without a fingerprint"
	case c.Sweep != nil || c.Shape != nil || len(c.Ordinals) > 0 || c.Generation != 0:
		return "an attempt has no arguments of another kind of command"
	case !decides && (len(c.Txns) > 0 || c.Request != nil):
		return "only a decision has a transaction and a request id"
	case versions != 1:
		return "a command of an attempt uses one version"
	case !decides && len(at.Keys) == 0:
		return "an attempt has one key or more"
	case len(at.Keys) > kv.LockedKeysMax:
		return fmt.Sprintf("the ranges lie in too many shards: a transaction locks up to %d keys and parts of ranges", kv.LockedKeysMax)
	}
	if c.Kind != kvpb.CommandKind_COMMAND_UNLOCK {
		if bad := checkKey(at.Anchor); bad != "" {
			return bad
		}
	}
	if bad := checkLockedKeys(c); bad != "" || !decides {
		return bad
	}
	return checkDecide(c)
}

func checkLockedKeys(c *kvpb.Command) string {
	for i, k := range c.Attempt.Keys {
		if bad := checkKey(k.Key); bad != "" {
			return bad
		}
		switch {
		case i > 0 && bytes.Compare(c.Attempt.Keys[i-1].Key, k.Key) >= 0:
			return "the keys of an attempt have to ascend"
		case c.Kind != kvpb.CommandKind_COMMAND_LOCK && k.Lock == 0:
			return "a locked key needs the version of its lock"
		case c.Kind == kvpb.CommandKind_COMMAND_UNLOCK && k.Write && c.Attempt.Version <= k.Lock:
			return "a transaction writes above the versions of its locks"
		case len(k.EndKey) > kv.KeyBytesMax+1 || len(k.EndKey) > 0 && bytes.Compare(k.Key, k.EndKey) >= 0 || k.All && len(k.EndKey) == 0:
			return "the end of a locked range is not above its start, or over the limit"
		case len(k.Item.GetValue()) > kv.ValueBytesMax || k.Item.GetExpiresMs() < 0:
			return "the record of a locked key is over a limit"
		}
	}
	return ""
}

// checkDecide checks a transaction against the keys that it has locked in other shards.
func checkDecide(c *kvpb.Command) string {
	if len(c.Txns) == 0 {
		if c.Request != nil || len(c.Attempt.Keys) > 0 {
			return "the question about an attempt names only its id and its anchor"
		}
		return ""
	}
	if len(c.Txns) > 1 || c.Request != nil && c.Request.IssuedMs < 0 {
		return "an attempt has one transaction, and no request id of a negative time"
	}
	if bad, _ := checkTxns(c.Txns); bad != "" {
		return bad
	}
	if kv.NeedsKeyspace(c.Txns[0]) {
		return "a transaction over several shards has nothing that needs a keyspace"
	}
	locked := make(map[string]*kvpb.LockedKey, len(c.Attempt.Keys))
	for _, k := range c.Attempt.Keys {
		locked[string(k.Key)] = k
	}
	for g := range kv.GuardsOf(c.Txns[0]) {
		if k := locked[string(g.Key)]; k != nil && g.Kind >= kvpb.GuardKind_GUARD_VALUE_EQ && g.Kind != kvpb.GuardKind_GUARD_UNCHANGED && !k.Read {
			return "a condition on a value needs the value"
		}
	}
	for op := range kv.OpsOf(c.Txns[0]) {
		if op.Kind == kvpb.OpKind_OP_DELETE_RANGE {
			if op.Limit != 0 || len(op.EndKey) == 0 {
				return "a transaction over several shards deletes a range as a whole"
			}
			continue
		}
		k := locked[string(op.Key)]
		if k != nil && (kv.ReadsValue(op.Kind) && !k.Read || op.Kind != kvpb.OpKind_OP_GET && !k.Write) {
			return "a key is not locked for what the transaction does with it"
		}
	}
	return ""
}
