//go:build blackbox

package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// command returns a command that ends with the test, or skips the test if the program is missing.
func command(t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	if _, err := exec.LookPath(args[0]); err != nil {
		sample.Unavailable(t, "%v", err)
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(harness.Root(t), "clients/python"), "PYTHONDONTWRITEBYTECODE=1")
	return cmd
}

func mustRun(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
}

// startDriver starts a program that takes calls on its standard input.
func startDriver(t *testing.T, dir string, args ...string) driver {
	cmd := command(t, dir, args...)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewReader(out)
	return func(t *testing.T, call []string) []string {
		defer time.AfterFunc(harness.WaitMax, func() { _ = cmd.Process.Kill() }).Stop()
		words := make([]string, len(call))
		for i, word := range call {
			words[i] = strings.ReplaceAll(url.QueryEscape(word), "+", "%20")
		}
		_, err := fmt.Fprintln(in, strings.Join(words, " "))
		check(t, err)
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatalf("%q: the driver has ended or did not answer: %v", call, err)
		}
		return decode(t, line)
	}
}

func pythonDriver(t *testing.T) driver {
	return startDriver(t, harness.Root(t), "python3", "clients/suite/driver.py")
}

func asyncioDriver(t *testing.T) driver {
	return startDriver(t, harness.Root(t), harness.PythonWith(t, "aiohttp"), "clients/suite/driver.py", "aio")
}

func javascriptDriver(t *testing.T) driver {
	dir := t.TempDir()
	installed := filepath.Join(dir, "node_modules/quorate")
	mustRun(t, command(t, harness.Root(t), "tsc", "-p", "clients/js", "--outDir", filepath.Join(installed, "dist")))
	check(t, os.WriteFile(filepath.Join(installed, "package.json"), read(t, "clients/js/package.json"), 0o644))
	check(t, os.WriteFile(filepath.Join(dir, "driver.mjs"), read(t, "clients/suite/driver.mjs"), 0o644))
	return startDriver(t, dir, "node", "driver.mjs")
}

// javaDriver compiles the example in the documentation.
func javaDriver(t *testing.T) driver {
	dir := t.TempDir()
	example := regexp.MustCompile("(?s)```java\n(.*?)```").FindSubmatch(read(t, "docs/writing-a-client.md"))[1]
	check(t, os.WriteFile(filepath.Join(dir, "Quorate.java"), example, 0o644))
	const quick = "-XX:TieredStopAtLevel=1"
	mustRun(t, command(t, dir, "javac", "-J"+quick, "-Xlint:all", "-Werror", "-d", ".", "Quorate.java", filepath.Join(harness.Root(t), "clients/suite/Driver.java")))
	return startDriver(t, dir, "java", quick, "-cp", ".", "Driver")
}

// goCalls makes calls with the Go client.
type goCalls struct {
	db   *client.Client
	lock *client.Lock
}

func goDriver(t *testing.T) driver {
	g := &goCalls{}
	t.Cleanup(g.close)
	return func(t *testing.T, call []string) []string {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		results, err := g.call(ctx, call[0], call[1:])
		if failure, ok := errors.AsType[*client.Error](err); ok {
			if failure.Outcome == kv.OutcomeUnknown {
				return []string{"error", string(failure.Code), "unknown"}
			}
			return []string{"error", string(failure.Code), "not-applied"}
		}
		check(t, err)
		words := []string{"ok"}
		for _, result := range results {
			words = append(words, fmt.Sprint(result))
		}
		return words
	}
}

func (g *goCalls) close() {
	if g.db != nil {
		g.db.Close()
	}
}

func (g *goCalls) call(ctx context.Context, name string, args []string) (results []any, err error) {
	number := func(i int) (n int64) {
		if i < len(args) {
			n, _ = strconv.ParseInt(args[i], 10, 64) // a wrong number fails the case
		}
		return n
	}
	switch name {
	case "connect":
		g.close()
		g.db, err = client.New(client.Config{Endpoints: args[1:], EndpointsOnly: true, Timeout: time.Duration(number(0)) * time.Millisecond})
		return nil, err
	case "get":
		item, err := g.db.Get(ctx, args[0], client.ReadOptions{})
		return []any{string(item.Value), item.Version}, err
	case "locked-put":
		ctx = client.WithFence(ctx, client.Fence(g.lock.Context()))
		fallthrough
	case "put":
		done, err := g.db.Put(ctx, args[0], []byte(args[1]), client.PutOptions{IfMatch: kv.Version(number(2))})
		return []any{done.Version}, err
	case "add":
		done, err := g.db.Add(ctx, args[0], number(1), client.AddOptions{})
		return []any{done.Value}, err
	case "create":
		var txn client.Txn
		for _, key := range args {
			op := client.PutOp(key, []byte("v"))
			op.IfAbsent = true
			txn.Then = append(txn.Then, op)
		}
		done, err := g.db.Txn(ctx, txn)
		return []any{done.Version}, err
	case "scan":
		for item, err := range g.db.Scan(ctx, client.Range{Prefix: args[0], PageItems: 2}) {
			if err != nil {
				return nil, err
			}
			results = append(results, item.Key, item.Version)
		}
		return results, nil
	case "lock":
		if g.lock, err = g.db.Lock(ctx, args[0], client.LockOptions{TTL: time.Hour}); err != nil {
			return nil, err
		}
		return []any{g.lock.Version()}, nil
	}
	return g.watch(ctx, client.Watch{Prefix: args[0], Since: kv.Version(number(1)), Initial: name == "state"}, int(number(2)))
}

// watch returns the state, or else count changes.
func (g *goCalls) watch(ctx context.Context, w client.Watch, count int) (results []any, _ error) {
	for event, err := range g.db.Watch(ctx, w) {
		switch {
		case err != nil:
			return nil, err
		case event.Type == client.EventSnapshot:
			results = nil
		case event.Type == client.EventPut:
			results = append(results, event.Key, event.Version)
		}
		if event.Type == client.EventSynced || !w.Initial && len(results) == 2*count {
			break
		}
	}
	return results, nil
}
