package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// schemaOf lists the fields and values that a message can contain.
func schemaOf(m protoreflect.MessageDescriptor, facts map[string]bool) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		fact := fmt.Sprintf("%s = %d %s %s", f.FullName(), f.Number(), f.Cardinality(), f.Kind())
		if facts[fact] {
			continue
		}
		facts[fact] = true
		if f.Message() != nil {
			schemaOf(f.Message(), facts)
		}
		for k := 0; f.Enum() != nil && k < f.Enum().Values().Len(); k++ {
			v := f.Enum().Values().Get(k)
			facts[fmt.Sprintf("%s = %d", v.FullName(), v.Number())] = true
		}
	}
}

// Every field in a log or a snapshot is listed in testdata/schema.txt with the level that allows it.
// Older releases stop at a field that they do not know, so a new one must wait for its level.
func TestStoredFieldsHaveALevel(t *testing.T) {
	facts := map[string]bool{}
	for _, m := range []proto.Message{&kvpb.LogEntry{}, &kvpb.Command{}, &kvpb.Result{}, &metapb.Command{}, &metapb.Image{}} {
		schemaOf(m.ProtoReflect().Descriptor(), facts)
	}
	for _, line := range lines(t, "schema.txt") {
		level, fact, _ := strings.Cut(line, " ")
		if !facts[fact] || level > fmt.Sprint(kv.LevelNewest) {
			t.Errorf("gone, changed, or of an unknown level: %s", line)
		}
		delete(facts, fact)
	}
	var added []string
	for fact := range facts {
		added = append(added, fmt.Sprintf("%d %s", kv.LevelNewest, fact))
	}
	if slices.Sort(added); len(added) > 0 {
		t.Errorf("write these only at a level that no release has yet, then add them to testdata/schema.txt:\n%s", strings.Join(added, "\n"))
	}
}
