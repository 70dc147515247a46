package console

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/sample"
)

// The policy blocks what these would find, and the page would stay blank.
var (
	inline    = regexp.MustCompile(`(?i)<style|<script[^>]*></script>|\son[a-z]+=|\sstyle=|javascript:`)
	module    = regexp.MustCompile(`<script type="module" src="/ui/[a-z]+\.js"></script>`)
	reference = regexp.MustCompile(`(?:src|href)="/ui/([^"]+)"|(?:from |import\()'\./([^']+)'`)
)

func TestFilesKeepToThePolicy(t *testing.T) {
	files := Files()
	if len(files) < 10 || files[Page].Type != "text/html; charset=utf-8" {
		t.Fatalf("%d files, the page is %q", len(files), files[Page].Type)
	}
	page := module.ReplaceAllString(string(files[Page].Body), "")
	if found := inline.FindString(page); found != "" {
		t.Errorf("the page has inline code: %s", found)
	}
	used := map[string]bool{Page: true}
	for name, f := range files {
		if f.Type == "" || len(f.Body) == 0 {
			t.Errorf("%s: type %q, %d bytes", name, f.Type, len(f.Body))
		}
		for _, m := range reference.FindAllStringSubmatch(string(f.Body), -1) {
			used[m[1]+m[2]] = true
		}
		for _, never := range []string{"innerHTML", "document.cookie", "localStorage", "eval("} {
			if strings.Contains(string(f.Body), never) {
				t.Errorf("%s uses %s", name, never)
			}
		}
	}
	for name := range used {
		if files[name].Body == nil {
			t.Errorf("%s is used but does not exist", name)
		}
	}
	for name := range files {
		if !used[name] {
			t.Errorf("%s is not used", name)
		}
	}
}

func TestPolicyLeavesOutWhatWouldChangeIt(t *testing.T) {
	got := Policy([]string{"http://127.0.0.1:7001", "http://x; script-src *", "http://[::1]:7001", "https://node-2.example"})
	if !strings.Contains(got, "connect-src 'self' http://127.0.0.1:7001 https://node-2.example;") || strings.Contains(got, "*") || strings.Contains(got, "unsafe") {
		t.Errorf("policy %q", got)
	}
}

// TestWords holds each sentence of the page to its facts. It needs Node.js.
func TestWords(t *testing.T) {
	node, err := exec.LookPath("node")
	if err != nil {
		sample.Unavailable(t, "node is not installed")
	}
	dir := t.TempDir()
	err = errors.Join(os.CopyFS(dir, os.DirFS("web")), os.CopyFS(dir, os.DirFS("testdata")),
		os.WriteFile(filepath.Join(dir, "package.json"), []byte(`{"type": "module"}`), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"words.test.mjs", "figures.test.mjs", "zones.test.mjs", "keys.test.mjs", "load.test.mjs"} {
		if out, err := exec.CommandContext(t.Context(), node, filepath.Join(dir, name)).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	}
}
