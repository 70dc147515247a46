package server

import (
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/kv"
)

// If the entry of a node's data directory were lost, the node would return as another one. A
// cluster that lost power before these entries are durable would be lost.
func TestDataDirSurvivesACrash(t *testing.T) {
	fs := vfs.NewCrashableMem()
	const dir = "/var/lib/quorate"
	if err := makeDataDir(fs, dir); err != nil {
		t.Fatal(err)
	}
	before, err := openIdentity(fs, dir)
	if err != nil {
		t.Fatal(err)
	}
	after, err := openIdentity(fs.CrashClone(vfs.CrashCloneCfg{}), dir)
	if err != nil {
		t.Fatal(err)
	}
	if before.Node() != after.Node() {
		t.Fatalf("node %s is node %s after a crash", before.Node(), after.Node())
	}
}

func TestDataDirOfAnotherFormat(t *testing.T) {
	for format, next := range map[int]string{dataFormatShared - 1: "start with an empty data directory", dataFormat + 1: "use a newer release"} {
		dir := t.TempDir()
		record := fmt.Sprintf(`{"format":%d,"node":"000000000000000a"}`, format)
		if err := os.WriteFile(filepath.Join(dir, identityFile), []byte(record), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openIdentity(vfs.Default, dir); err == nil || !strings.Contains(err.Error(), next) {
			t.Errorf("format %d: %v", format, err)
		}
	}
}

// TestDataDirIsPrivate: even if another user created it, as with the volume of an image.
func TestDataDirIsPrivate(t *testing.T) {
	for mode, want := range map[fs.FileMode]fs.FileMode{0o755: 0o700, 0o700: 0o700, 0o750: 0o700, 0o777 | fs.ModeSticky: 0o777} {
		dir := filepath.Join(t.TempDir(), "data")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(dir, mode); err != nil { // regardless of the umask
			t.Fatal(err)
		}
		keepPrivate(dir, slog.New(slog.DiscardHandler))
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != want {
			t.Errorf("mode %o became %v, %v", mode, info.Mode(), err)
		}
	}
}

// A node knows the level at once after a start, and an older release opens the directory only as
// long as it knows the level.
func TestLevelIsStored(t *testing.T) {
	fs := vfs.NewMem()
	for _, step := range []struct {
		learned, want kv.Level
		format        int
	}{{kv.Level2, kv.Level2, 1}, {kv.Level1, kv.Level2, 1}, {kv.Level3, kv.Level3, 3}, {kv.Level2, kv.Level3, 3}} {
		id, err := openIdentity(fs, "")
		if err == nil {
			err = id.raiseLevel(step.learned)
		}
		if err == nil {
			id, err = openIdentity(fs, "")
		}
		if err != nil {
			t.Fatal(err)
		}
		if id.Level() != step.want || id.record.Format != step.format {
			t.Errorf("%+v: level %d, format %d", step, id.Level(), id.record.Format)
		}
	}
}
