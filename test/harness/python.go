package harness

import (
	"os/exec"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/sample"
)

// PythonWith returns a Python that can import the module, or skips the test. Only the system's own
// Python finds the modules of its packages, and another one may come first in PATH.
func PythonWith(t testing.TB, module string) string {
	t.Helper()
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import importlib.util as u, sys; sys.exit(not u.find_spec(sys.argv[1]))", module).Run() == nil {
			return python
		}
	}
	sample.Unavailable(t, "no Python has the module %s", module)
	return ""
}
