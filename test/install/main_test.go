//go:build blackbox

// Package install tests the ways to install and deploy Quorate: the files of a release, go install,
// the systemd units, the Kubernetes manifest and the Compose file. It changes nothing outside its
// temporary directories.
package install

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// shell runs commands in a directory, with variables in addition to the test's.
type shell struct {
	dir  string
	env  []string
	user *syscall.Credential // nil = the test's
}

func (s shell) with(env ...string) shell {
	s.env = append(append([]string{}, s.env...), env...)
	return s
}

func (s shell) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.SysProcAttr, cmd.WaitDelay = s.dir, &syscall.SysProcAttr{Credential: s.user}, time.Minute
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "QUORATE_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Env = append(cmd.Env, s.env...)
	return cmd
}

// try runs a command, and returns its standard output and error.
func (s shell) try(ctx context.Context, args ...string) (string, error) {
	out, err := s.command(ctx, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

func (s shell) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.try(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// await repeats a command until it succeeds.
func (s shell) await(t *testing.T, args ...string) (out string) {
	t.Helper()
	harness.Eventually(t, "a command succeeds", func(ctx context.Context) (err error) {
		out, err = s.try(ctx, args...)
		return err
	})
	return out
}

// start starts a server. It gets SIGTERM when stop is called or the test ends.
func (s shell) start(t *testing.T, args ...string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := s.command(ctx, args...)
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		cancel()
		_ = cmd.Wait() // it reports the cancellation
		if t.Failed() {
			t.Logf("%s:\n%s", strings.Join(args, " "), log.Bytes()[max(0, log.Len()-2000):])
		}
	})
	t.Cleanup(stop)
	return stop
}

func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			sample.Unavailable(t, "%v", err)
		}
	}
}

func needRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "the test must run as root")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(data)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o644))
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%.3000s", part, text)
		}
	}
}

// tryCluster runs three nodes of a binary outside the checkout, and uses them. It returns a shell
// whose commands reach them.
func tryCluster(t *testing.T, binary, version string) shell {
	t.Helper()
	port := harness.FreePorts(t, 3, 100)
	sh := shell{dir: t.TempDir()}.with("QUORATE_CONFIG_DIR=" + t.TempDir())
	sh.start(t, binary, "dev", "--nodes", "3", "--port", fmt.Sprint(port), "--data-dir", filepath.Join(sh.dir, "data"))
	sh = sh.with(fmt.Sprintf("QUORATE_ENDPOINT=http://127.0.0.1:%d", port))
	sh.await(t, binary, "put", "greeting", "hello")
	contains(t, sh.with(fmt.Sprintf("QUORATE_ENDPOINT=http://127.0.0.1:%d", port+2)).await(t, binary, "get", "greeting"), "hello")
	contains(t, sh.run(t, binary, "--version"), "quorate "+version+" ")
	contains(t, sh.run(t, binary, "version", "--server"), "server "+version+"\n")
	return sh
}
