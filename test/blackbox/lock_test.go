//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// TestLockChangesHands stops the process that holds a lock, and its supervisor, with SIGSTOP. Another one
// takes over, and the command of the first, which goes on writing, is refused. Lock and data lie in
// different shards.
func TestLockChangesHands(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	shards := c.Layout(t).Shards
	key, data := harness.KeyIn(&shards[1], "lock"), harness.KeyIn(&shards[0], "data")
	out := filepath.Join(t.TempDir(), "out")
	lock := func(script string, args ...string) *exec.Cmd {
		log, err := os.OpenFile(out, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		args = append(append([]string{"lock", key, "--ttl", "8s"}, args...), "--", "sh", "-c", script, "sh", harness.Binary(t), data)
		cmd := exec.Command(harness.Binary(t), args...)
		cmd.Env = append(os.Environ(), "QUORATE_ENDPOINT="+strings.Join(c.Endpoints(), ","))
		cmd.Stdout, cmd.Stderr = log, log
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		return cmd
	}
	holds := func(value string) func(context.Context) error {
		return func(ctx context.Context) error {
			item, err := c.Admin().Get(ctx, data, client.ReadOptions{})
			if err == nil && string(item.Value) != value {
				err = errors.New("the data was written by " + string(item.Value))
			}
			return err
		}
	}
	printed := func(text string) func(context.Context) error {
		return func(context.Context) error {
			if log, err := os.ReadFile(out); err != nil || !strings.Contains(string(log), text) {
				return errors.New(string(log))
			}
			return nil
		}
	}

	first := lock(`echo $PPID; while "$1" put "$2" first; do sleep 0.1; done; exec sleep 1000`)
	harness.Eventually(t, "the first process writes", holds("first"))
	second := lock(`"$1" put "$2" second`, "--wait", harness.WaitMax.String())
	log, _ := os.ReadFile(out)
	var supervisor int
	if _, err := fmt.Sscan(string(log), &supervisor); err != nil {
		t.Fatal(err)
	}
	resume := sync.OnceValue(func() error { return syscall.Kill(supervisor, syscall.SIGCONT) })
	defer resume()
	if err := errors.Join(syscall.Kill(supervisor, syscall.SIGSTOP), first.Process.Signal(syscall.SIGSTOP)); err != nil {
		t.Fatal(err)
	}
	if err := second.Wait(); err != nil {
		t.Fatalf("the second process: %v", err)
	}
	harness.Eventually(t, "a write of the first command is refused", printed("fence_lost"))
	if err := holds("second")(t.Context()); err != nil {
		t.Error(err)
	}

	// When the first process goes on, it finds that the lock is lost, and ends its command.
	if err := errors.Join(resume(), first.Process.Signal(syscall.SIGCONT)); err != nil {
		t.Fatal(err)
	}
	if err := first.Wait(); first.ProcessState.ExitCode() != 128+int(syscall.SIGTERM) {
		t.Errorf("the first process: %v", err)
	}
	harness.Eventually(t, "it explains why", printed("is lost"))
}
