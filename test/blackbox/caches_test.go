//go:build blackbox

package blackbox

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestBuildCaches: ccache and Bazel can keep their results in Quorate, as docs/build-caches.md
// describes, with and without tokens.
func TestBuildCaches(t *testing.T) {
	t.Parallel()
	open := harness.Start(t, harness.Shape{Nodes: 1})
	closed := startSecured(t, false)
	for name, at := range map[string]struct{ address, user string }{
		"open":   {open.HTTPAddress(1), ""},
		"tokens": {strings.TrimPrefix(closed.endpoint, "http://"), "build:" + closed.token},
	} {
		t.Run("ccache/"+name, func(t *testing.T) { testCcache(t, at.address, at.user) })
		t.Run("Bazel/"+name, func(t *testing.T) { testBazel(t, at.address, at.user) })
	}
}

// testCcache compiles a file twice, the second time without the local cache.
func testCcache(t *testing.T, address, user string) {
	for _, name := range []string{"ccache", "gcc"} {
		if _, err := exec.LookPath(name); err != nil {
			sample.Unavailable(t, "%v", err)
		}
	}
	if user != "" {
		user += "@"
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.c"), []byte("int main(void) { return 0; }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ccache := func(cache string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "ccache", args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "CCACHE_DIR="+filepath.Join(dir, cache), "CCACHE_REMOTE_STORAGE=http://"+user+address+"/v1/kv/ccache")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("ccache %v: %v\n%s", args, err, out)
		}
		return string(out)
	}
	ccache("first", "gcc", "-c", "a.c")
	ccache("second", "gcc", "-c", "a.c")
	if stats := ccache("second", "--print-stats"); !strings.Contains(stats, "remote_storage_hit\t1\n") {
		t.Errorf("the second compilation did not use Quorate:\n%s", stats)
	}
}

// testBazel sends requests in the form that was recorded from Bazel: an action that is not
// cached, the upload of its output and result, and the same action in the next build.
func testBazel(t *testing.T, address, user string) {
	output := "hello\n"
	action, blob := fmt.Sprintf("ac/%x", sha256.Sum256([]byte("action"))), fmt.Sprintf("cas/%x", sha256.Sum256([]byte(output)))
	for _, step := range []struct {
		method, path, body string
		status             int
		answer             string
	}{
		{"GET", action, "", http.StatusNotFound, ""},
		{"PUT", blob, output, http.StatusCreated, ""},
		{"PUT", action, "\x0a\x00\xff result", http.StatusCreated, ""},
		{"PUT", blob, output, http.StatusNoContent, ""}, // by another build
		{"GET", action, "", http.StatusOK, "\x0a\x00\xff result"},
		{"GET", blob, "", http.StatusOK, output},
		{"PUT", "cas/large", strings.Repeat("x", kv.ValueBytesMax+1), http.StatusRequestEntityTooLarge, ""},
	} {
		resp, body := bazelRequest(t, address, user, step.method, step.path, step.body)
		if resp.StatusCode != step.status || resp.StatusCode == http.StatusOK && body != step.answer {
			t.Errorf("%s %s: %d %q, want %d %q", step.method, step.path, resp.StatusCode, body, step.status, step.answer)
		}
		// Bazel rejects downloads of unknown length.
		if step.method == http.MethodGet && resp.ContentLength < 0 {
			t.Errorf("%s %s: %v", step.method, step.path, resp.Header)
		}
	}
}

// bazelRequest sends one request on a connection of its own, with the header that Bazel 4.2 sends.
func bazelRequest(t *testing.T, address, user, method, path, body string) (*http.Response, string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	head := method + " /v1/kv/bazel/" + path + " HTTP/1.1\r\nhost: " + address + "\r\nconnection: keep-alive\r\naccept: */*\r\n"
	if user != "" {
		head += "authorization: Basic " + base64.URLEncoding.EncodeToString([]byte(user)) + "\r\n"
	}
	if method == http.MethodGet {
		head += "accept-encoding: gzip\r\n"
	} else {
		head += fmt.Sprintf("content-length: %d\r\n", len(body))
	}
	if _, err := io.WriteString(conn, head+"user-agent: bazel/\r\n\r\n"+body); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(answer)
}
