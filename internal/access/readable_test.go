package access

import (
	"fmt"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestReadable(t *testing.T) {
	p := NewPolicy([]kv.Grant{{Role: kv.RoleReader}, {Role: kv.RoleReader, Prefix: []byte("c"), Deny: true}})
	for within, want := range map[[2]string]string{
		{"", ""}: `[{"" "c"} {"d" ""}]`, {"b", "e"}: `[{"b" "c"} {"d" "e"}]`, {"a", "c"}: `[{"a" "c"}]`,
		{"c1", "d"}: `[]`, {"x", ""}: `[{"x" ""}]`,
	} {
		if got := fmt.Sprintf("%q", p.Readable(kv.Span{Start: []byte(within[0]), End: []byte(within[1])})); got != want {
			t.Errorf("within %q: %s, want %s", within, got, want)
		}
	}
}
