package arch

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/quorate-db/quorate/internal/testing/sample"
)

// columnsMax is the width of the documentation, apart from tables and code.
const columnsMax = 100

// markdown returns the documentation by path from the top of the repository.
func markdown(t *testing.T) map[string]string {
	t.Helper()
	cmd := exec.Command("git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md")
	cmd.Dir = root(t)
	out, err := cmd.Output()
	if err != nil {
		sample.Unavailable(t, "no list of files: %v", err)
	}
	pages := map[string]string{}
	for _, path := range strings.Fields(string(out)) {
		data, err := os.ReadFile(filepath.Join(root(t), path))
		if os.IsNotExist(err) {
			continue // deleted, and not yet committed
		}
		if err != nil {
			t.Fatal(err)
		}
		pages[path] = string(data)
	}
	if len(pages) < 10 {
		t.Fatalf("only %d pages found", len(pages))
	}
	return pages
}

// prose returns the lines of a page that are neither code nor HTML.
func prose(page string) []string {
	var out []string
	code := false
	for line := range strings.Lines(page) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			code = !code
		} else if !code && !strings.HasPrefix(line, "    ") && !strings.HasPrefix(line, "<") {
			out = append(out, strings.TrimSuffix(line, "\n"))
		}
	}
	return out
}

var (
	linkPattern = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	codePattern = regexp.MustCompile("`[^`]*`")
)

func TestLinksResolve(t *testing.T) {
	pages := markdown(t)
	for path, page := range pages {
		text := codePattern.ReplaceAllString(strings.Join(prose(page), "\n"), "")
		for _, m := range linkPattern.FindAllStringSubmatch(text, -1) {
			file, anchor, _ := strings.Cut(m[1], "#")
			if strings.Contains(file, "://") || strings.HasPrefix(file, "mailto:") {
				continue
			}
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(filepath.Join(root(t), target)); err != nil {
				t.Errorf("%s links to %s, which does not exist", path, m[1])
			} else if anchor != "" && !slices.Contains(anchors(pages[target]), anchor) {
				t.Errorf("%s links to %s, which has no such heading", path, m[1])
			}
		}
	}
}

// anchors returns the names under which GitHub serves the headings of a page.
func anchors(page string) []string {
	var out []string
	for _, line := range prose(page) {
		heading, ok := strings.CutPrefix(strings.TrimLeft(line, "#"), " ")
		if !ok || !strings.HasPrefix(line, "#") {
			continue
		}
		out = append(out, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, heading))
	}
	return out
}

func TestDocumentationIsWrapped(t *testing.T) {
	for path, page := range markdown(t) {
		if strings.HasPrefix(path, "bench/results/") {
			continue // generated
		}
		for _, line := range prose(page) {
			if n := utf8.RuneCountInString(line); n > columnsMax && !strings.HasPrefix(line, "|") && strings.Contains(line[1:], " ") && !strings.HasPrefix(line, "![") {
				t.Errorf("%s: %d columns, the limit is %d: %s", path, n, columnsMax, line)
			}
		}
	}
}

// Tests and benchmarks that the documentation names exist.
func TestNamedTestsExist(t *testing.T) {
	defined := map[string]bool{}
	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz|Example)\w+)\(`)
	walkGo(t, func(path, source string) {
		if strings.HasSuffix(path, "_test.go") {
			for _, m := range declaration.FindAllStringSubmatch(source, -1) {
				defined[m[1]] = true
			}
		}
	})
	for path, page := range markdown(t) {
		for _, m := range regexp.MustCompile("`((?:Test|Benchmark)[A-Z]\\w+)`").FindAllStringSubmatch(page, -1) {
			if !defined[m[1]] {
				t.Errorf("%s names %s, which does not exist", path, m[1])
			}
		}
	}
}

// Comments cite the rules of docs/internals/protocols.md by number and name.
func TestCitedRulesExist(t *testing.T) {
	headings := markdown(t)["docs/internals/protocols.md"]
	newLine := regexp.MustCompile(`\n\s*//\s*`)
	citation := regexp.MustCompile(`protocols\.md (rule \d[^).;"]*)`)
	cited := 0
	walkGo(t, func(path, source string) {
		for _, m := range citation.FindAllStringSubmatch(newLine.ReplaceAllString(source, " "), -1) {
			cited++
			if !strings.Contains(headings, "\n## R"+m[1][1:]+"\n") {
				t.Errorf("%s cites %q, which is no heading of docs/internals/protocols.md", path, m[1])
			}
		}
	})
	if cited == 0 {
		t.Error("no rule is cited")
	}
}

// The examples of docs/go-client.md are those that are compiled and run.
func TestClientExamplesAreTested(t *testing.T) {
	source, err := os.ReadFile(filepath.Join(root(t), "client/example_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	unindented := func(s string) string {
		return regexp.MustCompile(`(?m)^\s+`).ReplaceAllString(s, "")
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(markdown(t)["docs/go-client.md"], -1)
	for _, m := range blocks {
		if !strings.Contains(unindented(string(source)), unindented(m[1])) {
			t.Errorf("docs/go-client.md has an example that client/example_test.go has not:\n%s", m[1])
		}
	}
	if len(blocks) == 0 {
		t.Error("docs/go-client.md has no examples")
	}
}

// walkGo calls visit with every Go file of the repository.
func walkGo(t *testing.T, visit func(path, source string)) {
	t.Helper()
	err := filepath.WalkDir(root(t), func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") || d.Name() == "tmp") {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(path, ".go") {
			return nil
		}
		source, err := os.ReadFile(path)
		if err == nil {
			visit(path, string(source))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
