package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

// Every quorate command in a code block of the documentation exists, with its flags
// and arguments.
func TestDocumentedCommandsExist(t *testing.T) {
	checked := 0
	for _, pattern := range []string{"../../README.md", "../../docs/*.md", "../../docs/internals/*.md", "../../deploy/*.md"} {
		paths, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			page, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, line := range documentedCommands(string(page)) {
				checked++
				if err := parses(line); err != nil {
					t.Errorf("%s: quorate %s: %v", filepath.Base(path), strings.Join(line, " "), err)
				}
			}
		}
	}
	if checked < 50 {
		t.Errorf("only %d commands found", checked)
	}
}

// TestDocumentedSettings: the table of settings in the documentation is the program's.
func TestDocumentedSettings(t *testing.T) {
	page, err := os.ReadFile("../../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	defaults := kv.DefaultClusterConfig()
	for i := range kv.Settings {
		s := &kv.Settings[i]
		if row := fmt.Sprintf("\n| `%s` | %s | %s |\n", s.Name, cmp.Or(settingShown(s, &defaults), "–"), s.Help); !strings.Contains(string(page), row) {
			t.Errorf("docs/operations.md has no line %s", strings.TrimSpace(row))
		}
	}
}

var (
	fencePattern = regexp.MustCompile("(?ms)^```(?:console|sh)?\n(.*?)^```")
	spanPattern  = regexp.MustCompile("`(quorate\\s[^`]+)`")
	// A word is quoted, or has no characters that end a command.
	wordPattern = regexp.MustCompile(`^(?:'([^']*)'|([^\s'|;&<>()]+))`)
)

// documentedCommands returns the arguments of the quorate commands in code.
func documentedCommands(page string) [][]string {
	var out [][]string
	add := func(code string) {
		code = strings.ReplaceAll(code, "\\\n", " ")
		for _, at := range regexp.MustCompile(`(?m)(?:^(?:\$ )?|[\s(/])quorate (?:[^\n]*)`).FindAllString(code, -1) {
			_, rest, _ := strings.Cut(at, "quorate ")
			if args := commandWords(rest); len(args) > 0 && !strings.HasPrefix(args[0], ".") { // not go build -o quorate ./…
				out = append(out, args)
			}
		}
	}
	for _, m := range fencePattern.FindAllStringSubmatch(page, -1) {
		add(m[1])
	}
	for _, m := range spanPattern.FindAllStringSubmatch(fencePattern.ReplaceAllString(page, ""), -1) {
		add(strings.ReplaceAll(m[1], "\n", " "))
	}
	return out
}

// commandWords returns the words of a shell command up to its end or a comment.
func commandWords(s string) []string {
	var out []string
	for {
		s = strings.TrimLeft(s, " ")
		m := wordPattern.FindStringSubmatch(s)
		if m == nil || strings.HasPrefix(s, "#") {
			return out
		}
		if word := m[1] + m[2]; !strings.Contains(word, "…") { // "and so on"
			out = append(out, word)
		}
		s = s[len(m[0]):]
	}
}

// parses returns the error of a command line without running it.
func parses(args []string) error {
	env := func(string) (string, bool) { return "", false }
	root := newRoot(streams{}, env, serverCommands(env)...)
	cmd, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	given := cmd.Flags().Args()
	if len(given) == 0 && cmd.HasParent() {
		return nil // the text may name a command without its arguments
	}
	if cmd.CommandPath() == "quorate config set" {
		for _, setting := range given {
			if err := settingParses(setting); err != nil {
				return err
			}
		}
	}
	return cmd.ValidateArgs(given)
}

// settingParses returns the error of NAME=VALUE. The word VALUE stands for any value.
func settingParses(setting string) error {
	name, value, _ := strings.Cut(setting, "=")
	known := slices.ContainsFunc(kv.Settings[:], func(s kv.Setting) bool { return s.Name == name })
	if known && value == "VALUE" {
		return nil
	}
	_, err := parseChange([]string{setting})
	return err
}

func TestWrongCommandsAreFound(t *testing.T) {
	for _, line := range []string{"nods", "shards splt 7", "nodes --nope", "get a b", "config set histroy=1m", "config set history=soon"} {
		page := "```console\n$ ./quorate " + line + " | head  # a comment\n```\n"
		found := documentedCommands(page)
		if len(found) != 1 || strings.Join(found[0], " ") != line {
			t.Fatalf("%q: found %q", line, found)
		}
		if parses(found[0]) == nil {
			t.Errorf("quorate %s: no error", line)
		}
	}
}
