package kv

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// HasUnknownFields reports whether a message, or any message inside it, has a field that this
// release does not know. A state machine must stop at such a command: a newer release applies it
// differently.
func HasUnknownFields(m proto.Message) bool {
	if c, ok := m.(*kvpb.Command); ok && c.Sweep == nil && c.Shape == nil && c.Attempt == nil {
		return writeHasUnknown(c)
	}
	return hasUnknown(m.ProtoReflect())
}

// writeHasUnknown is hasUnknown for the commands of clients. It does not allocate.
func writeHasUnknown(c *kvpb.Command) bool {
	if unknownIn(c) || c.Request != nil && unknownIn(c.Request) {
		return true
	}
	for _, txn := range c.Txns {
		if unknownIn(txn) {
			return true
		}
		for _, r := range txn.Writable {
			if unknownIn(r) {
				return true
			}
		}
		for g := range GuardsOf(txn) {
			if unknownIn(g) {
				return true
			}
		}
		for op := range OpsOf(txn) {
			if unknownIn(op) || op.Txn != nil && unknownIn(op.Txn) || op.Loaded != nil && unknownIn(op.Loaded) {
				return true
			}
		}
	}
	return false
}

func unknownIn(m proto.Message) bool { return len(m.ProtoReflect().GetUnknown()) > 0 }

func hasUnknown(m protoreflect.Message) bool {
	found := len(m.GetUnknown()) > 0
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			for i, list := 0, v.List(); i < list.Len() && !found; i++ {
				found = hasUnknown(list.Get(i).Message())
			}
		default:
			found = found || hasUnknown(v.Message())
		}
		return !found
	})
	return found
}
