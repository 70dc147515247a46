package main

import (
	"errors"
	"strings"
	"testing"
	"testing/fstest"
)

// sourceOf returns a tree that has the text of each patch a number of times.
func sourceOf(times func(patch) int) fstest.MapFS {
	tree := fstest.MapFS{"internal/runtime/maps/other.go": {}}
	for _, p := range patches {
		name := strings.Replace(p.files, "*", "map", 1)
		if tree[name] == nil {
			tree[name] = &fstest.MapFile{}
		}
		tree[name].Data = append(tree[name].Data, strings.Repeat(p.old+"\n", times(p))...)
	}
	return tree
}

// A patch that no longer fits must not be left out in silence: runs would differ.
func TestChangedSourceIsRefused(t *testing.T) {
	files, err := patched(sourceOf(func(patch) int { return 1 }))
	if err != nil || files["runtime/extern.go"] != `return buildVersion + " replay"`+"\n" {
		t.Fatalf("%q, %v", files["runtime/extern.go"], err)
	}
	for _, changed := range patches {
		for _, n := range []int{0, 2} {
			_, err := patched(sourceOf(func(p patch) int {
				if p == changed {
					return n
				}
				return 1
			}))
			if want := n == 0 || !strings.Contains(changed.files, "*"); errors.Is(err, errUnfit) != want {
				t.Errorf("%q %d times: %v", changed.old, n, err)
			}
		}
	}
}
