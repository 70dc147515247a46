//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/test/harness"
)

// unreadPipe returns the writing end of a pipe whose reader has exited, or else of one that is full.
func unreadPipe(t *testing.T, exited bool) *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	if exited {
		_ = r.Close()
		return w
	}
	raw, err := w.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = raw.Control(func(fd uintptr) {
		for err == nil {
			_, err = syscall.Write(int(fd), make([]byte, 512))
		}
	})
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatal(err)
	}
	return w
}

// A node whose output is not read serves, keeps the root token that it cannot show, and stops at SIGTERM.
func TestOutputThatIsNotRead(t *testing.T) {
	t.Parallel()
	for name, exited := range map[string]bool{"full pipe": false, "closed pipe": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*harness.WaitMax)
			defer cancel()
			dir, port, pipe := t.TempDir(), harness.FreePorts(t, 1, 100), unreadPipe(t, exited)
			address, pending := fmt.Sprint("127.0.0.1:", port), filepath.Join(dir, "root-token.pending")
			node := exec.CommandContext(ctx, harness.Binary(t), "serve", "--auth", "--data-dir", dir, "--replication-factor", "1",
				"--http-listen", address, "--peer-listen", fmt.Sprint("127.0.0.1:", port+100))
			node.Stdout, node.Stderr = pipe, pipe
			if err := node.Start(); err != nil {
				t.Fatal(err)
			}
			ask := func(method, path string) (a harness.Answer) {
				harness.Eventually(t, path, func(ctx context.Context) error {
					token, err := os.ReadFile(pending)
					if err != nil {
						return err
					}
					a, err = harness.DoAs(ctx, strings.TrimSpace(string(token)), method, "http://"+address+path, "", 5*time.Second)
					if err == nil && a.Status/100 != 2 {
						err = fmt.Errorf("%d %s", a.Status, a.Body)
					}
					return err
				})
				return a
			}
			ask(http.MethodPut, "/v1/kv/k")
			queued := strings.Contains(ask(http.MethodGet, "/metrics").Body, "quorate_stderr_lines_dropped_total 0\n")
			if queued == exited {
				t.Errorf("lines count as dropped: %t", !queued)
			}
			if err := errors.Join(node.Process.Signal(syscall.SIGTERM), node.Wait()); err != nil {
				t.Errorf("after SIGTERM: %v", err)
			}
			if _, err := os.Stat(pending); err != nil {
				t.Errorf("the root token is lost: %v", err)
			}
		})
	}
}
