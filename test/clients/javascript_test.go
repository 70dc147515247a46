//go:build blackbox

package clients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/quorate-db/quorate/test/harness"
)

// TestJavaScriptPackage installs the archive of npm pack outside the checkout. There it checks a
// program's types, and runs the client's tests against a node with HTTPS and tokens.
func TestJavaScriptPackage(t *testing.T) {
	t.Parallel()
	source, app, js := t.TempDir(), t.TempDir(), filepath.Join(harness.Root(t), "clients/js")
	mustRun(t, command(t, js, "cp", "-R", "package.json", "tsconfig.json", "src", source))
	npm(t, source, "pack")
	archives, _ := filepath.Glob(filepath.Join(source, "quorate-*.tgz"))
	check(t, os.CopyFS(app, os.DirFS(filepath.Join(js, "test"))))
	npm(t, app, append([]string{"install", "--prefix", app}, archives...)...)
	mustRun(t, command(t, app, "tsc", "--noEmit", "--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "node16", "types.mts"))

	tests := command(t, app, "node", "--test", "--test-timeout", fmt.Sprint(2*harness.WaitMax.Milliseconds()),
		"cluster.test.mjs", "recipes.test.mjs", "scripted.test.mjs")
	tests.Env = append(append(tests.Env, startSecured(t)...), "PAGE="+filepath.Join(harness.Root(t), "docs/javascript-client.md"))
	tests.Env = append(tests.Env, "RECIPES="+filepath.Join(harness.Root(t), "docs/recipes.md"))
	mustRun(t, tests)
}

func npm(t *testing.T, dir string, args ...string) {
	t.Helper()
	offline := []string{"npm", "--offline", "--no-audit", "--no-update-notifier", "--cache", t.TempDir()}
	mustRun(t, command(t, dir, append(offline, args...)...))
}

// TestJavaScriptFromSource installs the client from a git URL and from a checkout, neither of which has dist.
func TestJavaScriptFromSource(t *testing.T) {
	t.Parallel()
	checkout := t.TempDir()
	js := filepath.Join(checkout, "clients/js")
	check(t, os.CopyFS(filepath.Join(js, "src"), os.DirFS(filepath.Join(harness.Root(t), "clients/js/src"))))
	for _, name := range []string{".gitignore", "package.json", "clients/js/.gitignore", "clients/js/package.json", "clients/js/tsconfig.json"} {
		check(t, os.WriteFile(filepath.Join(checkout, name), read(t, name), 0o644))
	}
	git := []string{"git", "-c", "user.name=test", "-c", "user.email=test@example.invalid"}
	for _, args := range [][]string{{"init"}, {"add", "."}, {"commit", "--no-gpg-sign", "-m", "test"}} {
		mustRun(t, command(t, checkout, append(git, args...)...))
	}
	for _, source := range []string{"git+file://" + checkout, js} {
		app := t.TempDir()
		check(t, os.WriteFile(filepath.Join(app, "package.json"), []byte("{}"), 0o644))
		npm(t, app, "install", source)
		mustRun(t, command(t, app, "node", "--input-type=module", "-e", `import { Client } from "quorate"; new Client();`))
	}
}

func TestPackagesHaveTheLastReleasesVersion(t *testing.T) {
	want := regexp.MustCompile(`(?m)^## (\d\S*)`).FindSubmatch(read(t, "CHANGELOG.md"))[1]
	for _, name := range []string{"package.json", "clients/js/package.json", "clients/python/quorate.py"} {
		got := regexp.MustCompile(`(?:"version":|__version__ =) "(.*)"`).FindSubmatch(read(t, name))[1]
		if string(got) != string(want) {
			t.Errorf("%s has the version %s, and the changelog %s", name, got, want)
		}
	}
}

// startSecured starts a node with HTTPS and tokens, and returns the variables for its clients.
func startSecured(t *testing.T) []string {
	dir, port := t.TempDir(), harness.FreePorts(t, 2, 0)
	secret, token, ca := filepath.Join(dir, "secret"), filepath.Join(dir, "token"), filepath.Join(dir, "ca.pem")
	harness.Run(t, "secret", "new", "--out", secret)
	check(t, os.WriteFile(ca, []byte(harness.Run(t, "cert", "--cluster-secret-file", secret).Stdout), 0o600))
	node := command(t, dir, harness.Binary(t), "serve", "--data-dir", "data", "--cluster-secret-file", secret, "--tls", "--auth", "--root-token-file", token,
		"--http-listen", fmt.Sprint("127.0.0.1:", port), "--peer-listen", fmt.Sprint("127.0.0.1:", port+1))
	check(t, node.Start())
	t.Cleanup(func() { _ = node.Wait() })
	endpoint := fmt.Sprint("https://127.0.0.1:", port)
	harness.Eventually(t, "the node accepts its root token", func(context.Context) error {
		if f := harness.Run(t, "put", "ready", "yes", "--endpoint", endpoint, "--ca-file", ca, "--token-file", token); f.Code != 0 {
			return fmt.Errorf("%+v", f)
		}
		return nil
	})
	return []string{"QUORATE_ENDPOINT=" + endpoint, "QUORATE_TOKEN_FILE=" + token, "NODE_EXTRA_CA_CERTS=" + ca, "QUORATE_TIMEOUT=1m"}
}
