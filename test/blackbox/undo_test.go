//go:build blackbox

package blackbox

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// The manual's commands bring a deleted key back as it was, and change no key that exists.
func TestManualUndoesADeletion(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(harness.Root(t), "docs", "troubleshooting.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Undo a deletion")
	commands := strings.Split(section, "```")[1]
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 1})
	put := func(key, value string) client.Item {
		if _, err := c.Admin().Put(t.Context(), key, []byte(value), client.PutOptions{ContentType: "text/plain", TTL: time.Hour}); err != nil {
			t.Fatal(err)
		}
		item, err := c.Admin().Get(t.Context(), key, client.ReadOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return item
	}
	undo := func(at string, want map[string]string) {
		script := `quorate() { "$0" "$@"; }` + strings.ReplaceAll(commands, "5m", at)
		shell := exec.CommandContext(t.Context(), "sh", "-c", script, harness.Binary(t))
		shell.Dir, shell.Env = t.TempDir(), append(os.Environ(), "QUORATE_ENDPOINT="+c.Endpoint(1))
		out, _ := shell.CombinedOutput() // it may fail if there is nothing to bring back
		for key, value := range want {
			item, err := c.Admin().Get(t.Context(), key, client.ReadOptions{})
			if err != nil || string(item.Value) != value || item.ContentType != "text/plain" || item.Expires.IsZero() {
				t.Errorf("--at %s: %s is %+v, %v\n%s", at, key, item, err, out)
			}
		}
	}
	put("users/adam", "old")
	before := put("users/ada", "old").Version
	undo("5m", map[string]string{"users/ada": "old"})
	put("users/adam", "new")
	quorate(t, c, "del", "users/ada")
	undo(before.String(), map[string]string{"users/ada": "old", "users/adam": "new"})
}
