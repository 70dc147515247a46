// Command replay writes an overlay for the installed Go, with which a bubble of testing/synctest runs
// the same way every time: a seed decides which goroutine runs next, which case a select takes, and
// in which order a map is read.
//
//	go run ./internal/testing/replay DIR
//	go test -overlay DIR/overlay.json -c ./internal/testing/sim
//
// The process needs GOMAXPROCS=1, GOGC=off and QUORATE_REPLAY_SEED, and may run one bubble. Its
// runtime.Version ends in " replay". scripts/sim.sh and the simulator's tests take care of that.
//
// The exit code is 3 if the overlay does not fit this Go.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: replay DIR")
		os.Exit(2)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		if errors.Is(err, errUnfit) {
			os.Exit(3)
		}
		os.Exit(1)
	}
}

func run(dir string) error {
	out, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE", "GOVERSION").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	env := strings.Split(string(out), "\n")
	root, modules, version := env[0], env[1], env[2]
	if strings.HasPrefix(root, modules+string(filepath.Separator)) {
		return fmt.Errorf("%w: the go command has downloaded %s into its module cache, whose files it never replaces: install that version", errUnfit, version)
	}
	source := filepath.Join(root, "src")
	files, err := patched(os.DirFS(source))
	if err != nil {
		return fmt.Errorf("%s: %w", version, err)
	}
	return write(dir, source, files)
}

// write stores the files in dir, with the overlay.json that puts them below source.
func write(dir, source string, files map[string]string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	errs := []error{os.MkdirAll(dir, 0o755)}
	replace := map[string]string{}
	for name, text := range files {
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "_")+".txt") // not .go: it is no package
		replace[filepath.Join(source, name)] = path
		errs = append(errs, os.WriteFile(path, []byte(text), 0o644))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	return errors.Join(append(errs, err, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o644))...)
}
