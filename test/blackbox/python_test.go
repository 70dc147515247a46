//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// startPython starts a module of tests in clients/python, or skips the test where there is no Python.
// The channel receives their result.
func startPython(t *testing.T, module string, env ...string) <-chan error {
	t.Helper()
	python, err := exec.LookPath("python3")
	if err != nil {
		sample.Unavailable(t, "%v", err)
	}
	if module == "test_aio" {
		python = harness.PythonWith(t, "aiohttp")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.WaitMax)
	cmd := exec.CommandContext(ctx, python, "-B", "-W", "error", "-m", "unittest", "-v", module)
	cmd.Dir = filepath.Join(harness.Root(t), "clients", "python")
	cmd.Env = append(os.Environ(), env...)
	done := make(chan error, 1)
	go func() {
		defer cancel()
		out, err := cmd.CombinedOutput()
		if err != nil {
			err = errors.New(err.Error() + "\n" + string(out))
		}
		done <- err
	}()
	return done
}

// TestPythonClient runs the tests of the Python client against three nodes, and kills one of
// them: the leader of a counter, while the client counts.
func TestPythonClient(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	all := c.Client(t, client.Config{Timeout: kv.RequestTimeoutMax})
	done := startPython(t, "test_quorate", "QUORATE_ENDPOINT="+strings.Join(c.Endpoints(), ","), "QUORATE_FAILOVER=1")
	var early error
	harness.Eventually(t, "the Python client counts", func(ctx context.Context) error {
		select {
		case early = <-done:
			return nil
		default:
			_, err := all.Get(ctx, "count", client.ReadOptions{})
			return err
		}
	})
	if early != nil {
		t.Fatal(early)
	}
	layout := c.Layout(t)
	i := slices.IndexFunc(layout.Shards, func(s client.Shard) bool { return s.Start <= "count" && (s.End == "" || "count" < s.End) })
	if err := c.Kill(layout.LeaderOf(&layout.Shards[i])); err != nil {
		t.Fatal(err)
	}
	if _, err := all.Put(t.Context(), "killed", nil, client.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// TestPythonFailures runs the tests against scripted nodes.
func TestPythonFailures(t *testing.T) {
	t.Parallel()
	if err := <-startPython(t, "test_failures"); err != nil {
		t.Fatal(err)
	}
}

// TestPythonPackage installs the client in every documented way, and checks a program against its stubs.
func TestPythonPackage(t *testing.T) {
	t.Parallel()
	for _, check := range [][]string{{"python3", "-c", "import ensurepip"}, {"mypy", "--version"}, {"git", "--version"}} {
		if err := exec.Command(check[0], check[1:]...).Run(); err != nil {
			sample.Unavailable(t, "%v: %v", check, err)
		}
	}
	if err := <-startPython(t, "test_package"); err != nil {
		t.Fatal(err)
	}
}

// TestPythonClientSecured runs the same tests, and those of the asyncio client, over HTTPS with a token.
func TestPythonClientSecured(t *testing.T) {
	t.Parallel()
	n := startSecured(t, true)
	for _, module := range []string{"test_quorate", "test_aio"} {
		if err := <-startPython(t, module, "QUORATE_ENDPOINT="+n.endpoint, "QUORATE_TOKEN="+n.token, "QUORATE_CA_FILE="+n.ca); err != nil {
			t.Error(err)
		}
	}
}
