package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestEditsMustFitOnce(t *testing.T) {
	root := fstest.MapFS{"a.go": {Data: []byte("package a\n\nvar x, y = true, false\n")}}
	files, err := patched(root, "\na.go\n- true\n+ SAME && !ON(TwoConfirm)\n")
	if want := "var x, y = true && !planted.On(planted.TwoConfirm), false"; err != nil || strings.Split(files["a.go"], "\n")[2] != want {
		t.Errorf("got %q, %v; want %q in line 3", files, err, want)
	}
	for _, edits := range []string{"\na.go\n- nil\n+ 1\n", "\na.go\n- ,\n+ 1\n", "\nb.go\n- true\n+ 1\n", "\na.go\n- true\n"} {
		if _, err := patched(root, edits); err == nil {
			t.Errorf("%q is accepted", edits)
		}
	}
}
