// Command record runs the binary of a release, and stores what it writes and offers for the tests
// of package upgrade. scripts/release-fixtures.sh calls it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/test/upgrade"
)

func main() {
	if len(os.Args) != 5 {
		fmt.Fprintln(os.Stderr, "usage: record BINARY SOURCE_DIR CLUSTER_DIR OFFERED_FILE")
		os.Exit(2)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	err := run(ctx, os.Args[1], os.Args[2], os.Args[3], os.Args[4])
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, binary, source, dir, offered string) error {
	facts, err := upgrade.Surface(source)
	if err != nil {
		return err
	}
	commands, err := commandFacts(ctx, binary, nil)
	if err != nil {
		return err
	}
	fixture, err := recordCluster(ctx, binary, dir, commands)
	if err != nil {
		return err
	}
	data, err := json.Marshal(fixture)
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, "fixture.json"), data, 0o644), addLines(offered, append(facts, commands...)))
}

// addLines adds lines to a sorted file. It removes none.
func addLines(path string, lines []string) error {
	known, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	lines = append(lines, strings.FieldsFunc(string(known), func(r rune) bool { return r == '\n' })...)
	slices.Sort(lines)
	return os.WriteFile(path, []byte(strings.Join(slices.Compact(lines), "\n")+"\n"), 0o644)
}

var (
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)`)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][\w-]*) `)
	aliasLine   = regexp.MustCompile(`Aliases:\n  (.*)`)
	notCommands = regexp.MustCompile(`^(Aliases|Examples|Flags|Global Flags):`)
)

// commandFacts lists a command, its aliases and flags, and those of its subcommands, from the help.
func commandFacts(ctx context.Context, binary string, words []string) ([]string, error) {
	help, err := exec.CommandContext(ctx, binary, append(slices.Clone(words), "--help")...).Output()
	if err != nil {
		return nil, err
	}
	fact := func(words ...string) string { return strings.Join(append([]string{"quorate"}, words...), " ") }
	usage := string(help[strings.LastIndex(string(help), "Usage:\n"):])
	facts := []string{fact(words...)}
	for _, m := range aliasLine.FindAllStringSubmatch(usage, 1) {
		for alias := range strings.SplitSeq(m[1], ", ") {
			facts = append(facts, fact(append(slices.Clone(words[:len(words)-1]), alias)...))
		}
	}
	_, flags, _ := strings.Cut(usage, "Flags:\n")
	for _, m := range flagLine.FindAllStringSubmatch(flags, -1) {
		if m[2] != "--help" {
			facts = append(facts, strings.TrimSpace(fact(words...)+" "+m[2]+" "+m[1]))
		}
	}
	for _, section := range strings.Split(usage, "\n\n")[1:] {
		for _, m := range commandLine.FindAllStringSubmatch(section, -1) {
			if notCommands.MatchString(section) || m[1] == "help" || m[1] == "completion" || m[1] == "quorate" {
				continue
			}
			more, err := commandFacts(ctx, binary, append(slices.Clone(words), m[1]))
			if err != nil {
				return nil, err
			}
			facts = append(facts, more...)
		}
	}
	return facts, nil
}
