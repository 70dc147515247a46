package transfer

import (
	"bytes"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func TestImportWithoutTemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	if f := checked(t, numbered(runDigests+1)+"k000000,v\n"); f.Keys != runDigests+1 || f.Duplicates != 1 {
		t.Errorf("%d keys and %d duplicates", f.Keys, f.Duplicates)
	}
}

func TestMemory(t *testing.T) {
	want := bytes.Repeat([]byte("1234567"), chunkBytes/7+9)
	m := &memory{limit: len(want), why: fs.ErrNotExist}
	for _, part := range [][]byte{want[:5], want[5:]} {
		if _, err := m.Write(part); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := io.ReadAll(iotest.HalfReader(io.NewSectionReader(m, 3, 2*chunkBytes))); err != nil || !bytes.Equal(got, want[3:]) {
		t.Errorf("read %d of %d bytes, %v", len(got), len(want)-3, err)
	}
	if _, err := m.Write([]byte("x")); err == nil || !strings.Contains(err.Error(), "do not fit") {
		t.Errorf("beyond the limit: %v", err)
	}
}
