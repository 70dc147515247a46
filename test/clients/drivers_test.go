//go:build blackbox

package clients

import (
	"bufio"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/sample"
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
