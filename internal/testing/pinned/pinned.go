// Package pinned lets tests pin the bytes of a stored or sent format to its number.
package pinned

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Bytes fails the test unless got equals testdata/formats/NAME-FORMAT.hex. If QUORATE_PIN is set,
// it creates a missing file. It never changes one: other bytes need another format number.
func Bytes(t testing.TB, name string, format int, got []byte) {
	t.Helper()
	path, dump := filepath.Join("testdata", "formats", fmt.Sprintf("%s-%d.hex", name, format)), []byte(hex.Dump(got))
	want, err := os.ReadFile(path)
	if os.IsNotExist(err) && os.Getenv("QUORATE_PIN") != "" {
		if err = os.MkdirAll(filepath.Dir(path), 0o755); err == nil {
			want, err = dump, os.WriteFile(path, dump, 0o644)
		}
	}
	if err != nil {
		t.Fatalf("%v: for a new format, run the test with QUORATE_PIN=1", err)
	}
	if !bytes.Equal(dump, want) {
		t.Errorf("the bytes of %s differ from %s: a change needs a new format number, and a reader for the old one (docs/upgrades.md). Got:\n%s", name, path, dump)
	}
}
