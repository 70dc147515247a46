package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/bulk"
)

var (
	// advicePattern matches a command in a message, or the command of a problem or an alert.
	advicePattern = regexp.MustCompile(`'quorate ([a-z][^'"\n]*)'|[Cc]ommand(?::| =) (?:fmt\.Sprintf?\()?"?quorate ([^"\n]+)`)
	// operandPattern matches the parts of a command that are filled in at run time.
	operandPattern = regexp.MustCompile(`%(?:\[\d\])?[sdv]|" \+ [\w.]+ \+ "|\{\{ \S+ \}\}|\bSIZE\b`)
)

// advisedCommands returns the arguments of the commands that a source file advises.
func advisedCommands(source string) [][]string {
	source = operandPattern.ReplaceAllString(strings.NewReplacer("=%s", "=VALUE", "=%d", "=VALUE").Replace(source), "1")
	var out [][]string
	for _, m := range advicePattern.FindAllStringSubmatch(source, -1) {
		out = append(out, commandWords(m[1]+m[2]))
	}
	return out
}

// Commands in errors, help texts, problems and alerts exist, with their flags and settings.
func TestAdvisedCommandsExist(t *testing.T) {
	checked := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains([]string{".git", "tmp", "node_modules", "test"}, d.Name()) {
			return filepath.SkipDir
		}
		if !slices.Contains([]string{".go", ".yml"}, filepath.Ext(path)) || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(source), "quorate ") {
			return err
		}
		for _, args := range advisedCommands(string(source)) {
			checked++
			err := parses(args)
			if err != nil && !strings.Contains(err.Error(), "flag needs an argument") { // a text may only name a flag
				t.Errorf("%s: quorate %s: %v", path, strings.Join(args, " "), err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if checked < 100 {
		t.Errorf("only %d commands found", checked)
	}
}

func TestWrongAdviceIsFound(t *testing.T) {
	for _, source := range []string{
		`errors.New("see 'quorate problem'")`,
		`Command: "quorate drain " + n.Name + " --revert"`,
		`p.Command = fmt.Sprintf("quorate config set copies=%d", n)`,
		`command: quorate nodes --disk`,
	} {
		found := advisedCommands(source)
		if len(found) != 1 || parses(found[0]) == nil {
			t.Errorf("%s: found %q, want one command that does not parse", source, found)
		}
	}
}

func TestResumedRestoreKeepsReplacing(t *testing.T) {
	modes := map[bulk.Existing]bulk.Existing{bulk.Refuse: bulk.Keep, bulk.Keep: bulk.Keep, bulk.Replace: bulk.Replace}
	for interrupted, want := range modes {
		if got := resumeMode(interrupted); got != want {
			t.Errorf("after --existing %q: got %q, want %q", interrupted, got, want)
		}
	}
}
