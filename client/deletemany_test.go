package client

import (
	"fmt"
	"slices"
	"testing"
)

// TestDeleteInSteps: exactly the keys of the range are deleted, by several requests.
func TestDeleteInSteps(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		const many = 3 * deleteStepFirst / 2
		for _, key := range []string{"a", "b.", "b0", "c"} {
			mustPut(t, c, key)
		}
		for i := range many {
			mustPut(t, c, fmt.Sprintf("b/\xff%04d", i))
		}
		var seen []int
		n, err := c.DeleteInSteps(t.Context(), Range{Prefix: "b/"}, func(deleted int) { seen = append(seen, deleted) })
		if n != many || err != nil || len(seen) < 2 || !slices.IsSorted(seen) || seen[len(seen)-1] != many {
			t.Fatalf("deleted %d of %d, with progress %v: %v", n, many, seen, err)
		}
		if n, err := c.DeleteInSteps(t.Context(), Range{Prefix: "a", End: "b"}, nil); n != 0 || err == nil {
			t.Errorf("a prefix with an end: %d, %v", n, err)
		}
		if n, err := c.DeleteInSteps(t.Context(), Range{End: "b"}, nil); n != 1 || err != nil {
			t.Errorf("up to b: %d, %v", n, err)
		}
		if n, err := c.DeleteInSteps(t.Context(), Range{}, nil); n != 3 || err != nil {
			t.Errorf("the rest: %d, %v", n, err)
		}
	})
}
