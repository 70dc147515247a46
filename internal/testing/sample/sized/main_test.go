package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestFindsTestsThroughHelpers(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"a_test.go": `func TestDirect() { testing.Short() }; func TestMethod() { r.rounds() }; func TestTable() { _ = table }; func TestPlain() { plain() }`,
		"b_test.go": `func (r rig) rounds() { sample.Size() }; var table = []func(){property}; func property() { rapid.Check() }; func plain() {}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("package p; "+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := sizedTests(dir); err != nil || !slices.Equal(got, []string{"TestDirect", "TestMethod", "TestTable"}) {
		t.Errorf("%v, %v", got, err)
	}
}
