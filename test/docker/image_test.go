//go:build docker

package docker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/test/harness"
)

// The Dockerfile copies the whole context and builds it: .dockerignore must leave in all that
// the program embeds. The last stages of both Dockerfiles are the same.
func TestImageFromSource(t *testing.T) {
	engine(t)
	root, dir := harness.Root(t), t.TempDir()
	recipe := filepath.Join(dir, "Dockerfile")
	if err := os.WriteFile(recipe, []byte("FROM scratch\nCOPY . /src\nCMD [\"x\"]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(dir string, args ...string) string {
		t.Helper()
		out, err := command(t.Context(), dir, nil, args...)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out)
	}
	image := run(root, "docker", "build", "-q", "-f", recipe, ".")
	defer run(root, "docker", "rmi", image)
	container := run(root, "docker", "create", image)
	defer run(root, "docker", "rm", container)
	run(root, "docker", "cp", container+":/src", dir)
	run(filepath.Join(dir, "src"), "go", "build", "-o", os.DevNull, "./cmd/quorate")

	stage := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		_, last, _ := strings.Cut(string(text), "/quorate\nCOPY --chown")
		return last
	}
	if a, b := stage("Dockerfile"), stage("deploy/docker/prebuilt.Dockerfile"); a == "" || a != b {
		t.Errorf("the images differ:\n%s\n%s", a, b)
	}
}

// testPipedImport imports from standard input in a container, which has no /tmp.
func testPipedImport(t *testing.T, c *compose) {
	const script = `printf 'key,value\npiped,1\n' | docker exec -i "$1" /quorate import -`
	if _, err := command(t.Context(), "", nil, "sh", "-c", script, "sh", c.container(1)); err != nil {
		t.Fatal(err)
	}
	if got := c.docker(t, "exec", c.container(2), "/quorate", "get", "piped"); strings.TrimSpace(got) != "1" {
		t.Errorf("the imported key has the value %q", got)
	}
}
