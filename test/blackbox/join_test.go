//go:build blackbox

package blackbox

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/harness"
)

// TestRefusals starts nodes that must not join a cluster. Each must give a clear reason, and the
// cluster continues.
func TestRefusals(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	t.Run("a name that is taken", func(t *testing.T) {
		refused(t, newNode(t, c, t.TempDir(), "node2"), 1, `"node2"`)
	})
	t.Run("data of another cluster", func(t *testing.T) {
		other := harness.Start(t, harness.Shape{Nodes: 3, Shards: 1})
		stopAll(t, other)
		staysOut(t, c, newNode(t, c, filepath.Join(other.DataDir, localcluster.Name(2)), "stranger"))
	})
	t.Run("data of another cluster, alone", func(t *testing.T) {
		other := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
		stopAll(t, other)
		staysOut(t, c, newNode(t, c, filepath.Join(other.DataDir, localcluster.Name(1)), "stranger"))
	})
	t.Run("data directory in use", func(t *testing.T) {
		refused(t, newNode(t, c, filepath.Join(c.DataDir, localcluster.Name(1)), "twin"), 1, "in use by another process")
	})
	t.Run("data of a newer release", func(t *testing.T) {
		dir := t.TempDir()
		identity, err := json.Marshal(map[string]any{"format": 1000, "node": "00000000000000aa"})
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "node.json"), identity, 0o600); err != nil {
			t.Fatal(err)
		}
		refused(t, newNode(t, c, dir, "future"), 1, "format 1000")
	})
	t.Run("listening beyond loopback unsaid", func(t *testing.T) {
		refused(t, []string{"serve", "--data-dir", t.TempDir(), "--http-listen", "0.0.0.0:0"}, 2, "--insecure")
	})
	t.Run("port in use", func(t *testing.T) {
		args := newNode(t, c, t.TempDir(), "late")
		refused(t, append(args, "--http-listen", c.HTTPAddress(1)), 1, "address already in use")
	})
	c.WaitReady(t)
	c.WaitCaughtUp(t)
}

// newNode returns the command line of one more node for a cluster.
func newNode(t *testing.T, c *harness.Cluster, dir, name string) []string {
	port := harness.FreePorts(t, 2, 0)
	args := c.Args(1)
	for i, arg := range args {
		if i == 0 {
			continue
		}
		switch args[i-1] {
		case "--name":
			args[i] = name
		case "--data-dir":
			args[i] = dir
		case "--http-listen":
			args[i] = fmt.Sprintf("127.0.0.1:%d", port)
		case "--peer-listen":
			args[i] = fmt.Sprintf("127.0.0.1:%d", port+1)
		default:
			args[i] = arg
		}
	}
	return args
}

func refused(t *testing.T, args []string, code int, reason string) {
	t.Helper()
	got := harness.Run(t, args...)
	if got.Code != code || !strings.Contains(lastLines(got.Stderr, 3), reason) {
		t.Errorf("exit code %d, want %d and a reason with %q:\n%s", got.Code, code, reason, lastLines(got.Stderr, 15))
	}
}

// staysOut starts a member of another cluster. Its --join addresses may once have been those of its own
// cluster, so it keeps running, and logs why it passes over them.
func staysOut(t *testing.T, c *harness.Cluster, args []string) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(harness.Binary(t), args...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	harness.Eventually(t, "the reason in its log", func(context.Context) error {
		if text, err := os.ReadFile(log.Name()); err != nil || !strings.Contains(string(text), "is not a node of this cluster") {
			return fmt.Errorf("%v\n%s", err, lastLines(string(text), 5))
		}
		return nil
	})
	if nodes, err := c.Admin().Nodes(t.Context()); err != nil || len(nodes) != c.Size {
		t.Errorf("the cluster has %d nodes: %v", len(nodes), err)
	}
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
