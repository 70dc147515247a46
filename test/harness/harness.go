// Package harness runs Quorate as its users do, for tests: the built binary, free
// ports, clusters of real processes, certificates, and plain HTTP.
//
// A test waits for conditions with Eventually. It asserts what is true and not how long
// it took: the machine may be busy.
package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"
)

// WaitMax is how long a test waits for what takes seconds on a quiet machine.
const WaitMax = 2 * time.Minute

// Root returns the repository's top folder.
func Root(t testing.TB) string {
	t.Helper()
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("find the module: %v", err)
	}
	return filepath.Dir(string(bytes.TrimSpace(out)))
}

// built is the directory of the binary that this process has built, "" if it has not.
var built string

// Main is the TestMain of packages that use Binary: it removes what was built.
func Main(m *testing.M) {
	code := m.Run()
	if built != "" {
		_ = os.RemoveAll(built)
	}
	os.Exit(code)
}

// Binary returns the path of the quorate binary to test: QUORATE_BINARY if that is set,
// or else one that is built once for all tests of a package.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

var binary = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("QUORATE_BINARY"); path != "" {
		return filepath.Abs(path)
	}
	var err error
	if built, err = os.MkdirTemp("", "quorate-test-bin-"); err != nil {
		return "", err
	}
	path := filepath.Join(built, "quorate")
	cmd := exec.Command("go", "build", "-trimpath", "-tags", "grpcnotrace", "-o", path, "github.com/quorate-db/quorate/cmd/quorate")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as in a release
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build: %w\n%s", err, out)
	}
	return path, nil
})

// Tests use ports below the kernel's range for outgoing connections. Otherwise such a
// connection could use a port between its choice and its use.
const (
	portFirst = 12000
	portLast  = 31000
)

// ports hands out every port at most once in a process, and to one process at a time.
type ports struct {
	mu    sync.Mutex
	next  int
	locks *os.File // a process locks the byte of each of its ports until it ends
}

// reserve reports whether n ports are free, and keeps them from other test processes. A port also
// looks free while its node is stopped.
func (p *ports) reserve(first, n int) bool {
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: int64(first), Len: int64(n)}
	return syscall.FcntlFlock(p.locks.Fd(), syscall.F_SETLK, &lock) == nil && free(first, n)
}

var portSource ports

// FreePorts returns the first of n consecutive unused ports such that the n ports offset above
// them are unused too; offset 0 means no others.
func FreePorts(t testing.TB, n, offset int) int {
	t.Helper()
	portSource.mu.Lock()
	defer portSource.mu.Unlock()
	span := n + offset
	if portSource.next == 0 {
		var err error
		if portSource.locks, err = os.OpenFile(filepath.Join(os.TempDir(), fmt.Sprint("quorate-test-ports-", os.Getuid())), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
			t.Fatal(err)
		}
		// Test binaries that run side by side begin at different places.
		portSource.next = portFirst + os.Getpid()*131%(portLast-portFirst)
	}
	for range 1000 {
		if portSource.next+span > portLast {
			portSource.next = portFirst
		}
		first := portSource.next
		portSource.next += span
		if portSource.reserve(first, n) && (offset == 0 || portSource.reserve(first+offset, n)) {
			return first
		}
	}
	t.Fatalf("no %d consecutive free ports between %d and %d", n, portFirst, portLast)
	return 0
}

func free(first, n int) bool {
	for port := first; port < first+n; port++ {
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}

// Eventually waits until check returns nil, and ends the test with its last error if that
// takes longer than WaitMax.
func Eventually(t testing.TB, what string, check func(ctx context.Context) error) {
	t.Helper()
	if err := Await(t.Context(), WaitMax, check); err != nil {
		t.Fatalf("%s: not within %s: %v", what, WaitMax, err)
	}
}

// pollEvery is how often Await looks.
const pollEvery = 50 * time.Millisecond

// Await is Eventually for callers with another limit, or that go on after a failure.
func Await(ctx context.Context, limit time.Duration, check func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	deadline, _ := ctx.Deadline() // a connection may see it pass before ctx does
	var before error
	for {
		err := check(ctx)
		switch {
		case err == nil:
			return nil
		case (ctx.Err() != nil || !time.Now().Before(deadline)) && before != nil:
			return fmt.Errorf("%w; before: %w", err, before) // the last try was cut off
		}
		before = err
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}

// Alive reports whether a process exists, a zombie not counting.
func Alive(pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return false
	}
	stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return false
	}
	// "pid (name) state …"; the name may hold anything.
	i := bytes.LastIndexByte(stat, ')')
	return i < 0 || i+2 >= len(stat) || stat[i+2] != 'Z'
}

// Finished is what a command left behind.
type Finished struct {
	Code   int
	Stdout string
	Stderr string
}

// Run runs the quorate binary with args until it exits.
func Run(t testing.TB, args ...string) Finished {
	t.Helper()
	return RunFor(t, WaitMax, args...)
}

// RunFor is Run with another limit.
func RunFor(t testing.TB, limit time.Duration, args ...string) Finished {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary(t), args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) || ctx.Err() != nil {
		t.Fatalf("quorate %v: %v %v\n%s", args, err, ctx.Err(), stderr.String())
	}
	return Finished{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}
