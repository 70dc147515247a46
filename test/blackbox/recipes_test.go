//go:build blackbox

package blackbox

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/test/harness"
)

// TestRecipes runs the code in docs/recipes.md against three nodes.
func TestRecipes(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		sample.Unavailable(t, "%v", err)
	}
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 4})
	bin := t.TempDir()
	if err := os.Symlink(harness.Binary(t), filepath.Join(bin, "quorate")); err != nil {
		t.Fatal(err)
	}
	path := bin + string(os.PathListSeparator) + os.Getenv("PATH")
	if err := <-startPython(t, "test_recipes", "QUORATE_ENDPOINT="+strings.Join(c.Endpoints(), ","), "PATH="+path); err != nil {
		t.Fatal(err)
	}
}
