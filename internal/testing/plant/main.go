// Command plant writes an overlay that puts the faults of faults.txt into the product's sources, each
// behind its switch in kv/planted. The sources themselves have no such switch. Run it in the
// repository's root:
//
//	go run ./internal/testing/plant DIR
//	go test -overlay DIR/overlay.json -tags planted -run TestPlanted ./store
//
// If DIR has an overlay.json already, such as that of command replay, plant adds to it.
package main

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

//go:embed faults.txt
var faults string

var (
	edit          = regexp.MustCompile(`(?m)^(\S+\.go)\n- (.+)\n\+ (.+)$`)
	faultSwitch   = regexp.MustCompile(`\bON\((\w+)\)`)
	packageClause = regexp.MustCompile(`(?m)^package \w+$`)
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: plant DIR")
		os.Exit(2)
	}
	files, err := patched(os.DirFS("."), faults)
	if err == nil {
		err = write(os.Args[1], files)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "plant:", err)
		os.Exit(1)
	}
}

// patched applies edits in the format of faults.txt, and returns the changed files by name.
func patched(root fs.FS, edits string) (map[string]string, error) {
	found := edit.FindAllStringSubmatch(edits, -1)
	if n := strings.Count(edits, "\n- "); n != len(found) {
		return nil, fmt.Errorf("faults.txt: %d of %d edits are malformed", n-len(found), n)
	}
	files := map[string]string{}
	for _, e := range found {
		name, old, replacement := e[1], e[2], e[3]
		if _, read := files[name]; !read {
			source, err := fs.ReadFile(root, name)
			if err != nil {
				return nil, err
			}
			files[name] = packageClause.ReplaceAllString(string(source), `$0; import "github.com/quorate-db/quorate/kv/planted"`)
		}
		if n := strings.Count(files[name], old); n != 1 {
			return nil, fmt.Errorf("%s has %q %d times, want once: adapt its edit in internal/testing/plant/faults.txt", name, old, n)
		}
		if strings.Contains(replacement, "CLONE") {
			files[name] = strings.Replace(files[name], "; import ", `; import cloner "google.golang.org/protobuf/proto"; import `, 1)
		}
		replacement = faultSwitch.ReplaceAllString(replacement, "planted.On(planted.$1)")
		replacement = strings.NewReplacer("SAME", old, "CLONE", "cloner.CloneOf").Replace(replacement)
		files[name] = strings.Replace(files[name], old, replacement, 1)
	}
	return files, nil
}

// write stores the files in dir, and adds them to its overlay.json.
func write(dir string, files map[string]string) error {
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(root, dir)
	}
	overlay, index := struct{ Replace map[string]string }{map[string]string{}}, filepath.Join(dir, "overlay.json")
	data, err := os.ReadFile(index)
	if err == nil {
		err = json.Unmarshal(data, &overlay)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	errs := []error{os.MkdirAll(dir, 0o755)}
	for name, text := range files {
		path := filepath.Join(dir, "planted_"+strings.ReplaceAll(name, "/", "_")+".txt") // not .go: it is no package
		overlay.Replace[filepath.Join(root, name)] = path
		errs = append(errs, os.WriteFile(path, []byte(text), 0o644))
	}
	data, err = json.Marshal(overlay)
	return errors.Join(append(errs, err, os.WriteFile(index, data, 0o644))...)
}
