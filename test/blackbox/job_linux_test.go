//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate-db/quorate/test/harness"
)

// lockCommand returns 'quorate lock' for a shell script, in a session of its own.
func lockCommand(t *testing.T, endpoint, dir, script string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.WaitMax)
	t.Cleanup(cancel)
	args = append(append([]string{"lock", "--endpoint", endpoint}, args...), "--", "sh", "-c", script)
	cmd := exec.CommandContext(ctx, harness.Binary(t), args...)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setsid: true}
	return cmd
}

func awaitFile(t *testing.T, path string) {
	t.Helper()
	harness.Eventually(t, path+" exists", func(context.Context) error { _, err := os.Stat(path); return err })
}

// TestLockHasOneWorker ends holders in many ways. Each job has a process in another session that ignores
// SIGTERM, and the next holder must find that process gone.
func TestLockHasOneWorker(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	var cut atomic.Bool
	node, _ := url.Parse(c.Endpoint(1))
	proxy := httputil.NewSingleHostReverseProxy(node)
	relay := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cut.Load() && strings.Contains(r.URL.Path, "cut-off") {
			<-r.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(relay.Close)
	send := func(sig syscall.Signal) func(int) { return func(pid int) { syscall.Kill(pid, sig) } }
	endings := map[string]func(pid int){
		"term": send(syscall.SIGTERM), "int": send(syscall.SIGINT), "quit": send(syscall.SIGQUIT),
		"kill": send(syscall.SIGKILL), "stop": send(syscall.SIGSTOP),
		"kill-group": func(pid int) { syscall.Kill(-pid, syscall.SIGKILL) },
		"cut-off":    func(int) { cut.Store(true) },
	}
	const work = `setsid sh -c 'trap "" TERM; echo $$ > new; mv new pid; exec sleep 300' & wait`
	const check = `! kill -KILL "$(cat pid)" 2>/dev/null`
	successors := map[string]*exec.Cmd{}
	for name, end := range endings {
		dir, grace := t.TempDir(), "1h" // without renewals, the TTL must cut that short
		if name == "term" || name == "int" || name == "quit" {
			grace = "10s" // longer than the TTL
		}
		holder := lockCommand(t, relay.URL, dir, work, name, "--ttl", "8s", "--grace", grace)
		if err := holder.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { holder.Wait() })
		awaitFile(t, filepath.Join(dir, "pid"))
		successors[name] = lockCommand(t, c.Endpoint(1), dir, check, name, "--wait", harness.WaitMax.String())
		if err := successors[name].Start(); err != nil {
			t.Fatal(err)
		}
		end(holder.Process.Pid)
	}
	for name, next := range successors {
		if err := next.Wait(); err != nil {
			t.Errorf("%s: the next holder found the job running, or did not get the lock: %v", name, err)
		}
	}
}

// TestLockAtATerminal: the command reads the terminal and inherited descriptors, and handles Ctrl-C itself.
func TestLockAtATerminal(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	keyboard, terminal := openTerminal(t)
	dir := t.TempDir()
	extra, err := os.Create(filepath.Join(dir, "extra"))
	if err != nil {
		t.Fatal(err)
	}
	defer extra.Close()
	cmd := lockCommand(t, c.Endpoint(1), dir, `trap ': > interrupted' INT; read first; : > ready
		until [ -e interrupted ]; do sleep 0.05; done; sleep 0.5
		read second < /dev/tty; echo "$first $second" >&3; exit 7`, "terminal")
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = terminal, terminal, terminal, []*os.File{extra}
	cmd.SysProcAttr.Setctty = true
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(keyboard, "one\n")
	awaitFile(t, filepath.Join(dir, "ready"))
	fmt.Fprint(keyboard, "\x03")
	awaitFile(t, filepath.Join(dir, "interrupted"))
	fmt.Fprint(keyboard, "two\n")
	err = cmd.Wait()
	if got, _ := os.ReadFile(extra.Name()); cmd.ProcessState.ExitCode() != 7 || string(got) != "one two\n" {
		t.Errorf("%v, and the command read %q", err, got)
	}
}

// openTerminal returns the two ends of a new pseudoterminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keyboard.Close() })
	n, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	if terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}
