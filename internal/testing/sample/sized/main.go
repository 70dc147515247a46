// Command sized finds the tests that do less with -short. For each of the given packages that has any,
// it prints the arguments with which go test runs just those.
//
// A test counts if it mentions testing.Short or the packages sample or rapid, or any function, method
// or variable of its package's tests that does. Names are not resolved, so it may list too many.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	dirs, err := exec.Command("go", append([]string{"list", "-f", "{{.Dir}}"}, os.Args[1:]...)...).Output()
	if err != nil {
		log.Fatal("go list: ", err)
	}
	for i, dir := range strings.Split(strings.TrimSpace(string(dirs)), "\n") {
		tests, err := sizedTests(dir)
		if err != nil {
			log.Fatal(err)
		}
		if len(tests) > 0 {
			fmt.Printf("-run ^(%s)$ %s\n", strings.Join(tests, "|"), os.Args[1+i])
		}
	}
}

func sizedTests(dir string) ([]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	users := map[string][]string{} // the declarations that mention a name
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		addUsers(users, file)
	}
	sized := []string{"Short", "sample", "rapid"}
	for i := 0; i < len(sized); i++ {
		for _, user := range users[sized[i]] {
			if !slices.Contains(sized, user) {
				sized = append(sized, user)
			}
		}
	}
	slices.Sort(sized)
	return slices.DeleteFunc(sized, func(name string) bool { return !strings.HasPrefix(name, "Test") && !strings.HasPrefix(name, "Fuzz") }), nil
}

func addUsers(users map[string][]string, file *ast.File) {
	ast.Inspect(file, func(declaration ast.Node) bool {
		var names []*ast.Ident
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			names = []*ast.Ident{d.Name}
		case *ast.ValueSpec:
			names = d.Names
		}
		for _, name := range names {
			for node := range ast.Preorder(declaration) {
				if used, ok := node.(*ast.Ident); ok {
					users[used.Name] = append(users[used.Name], name.Name)
				}
			}
		}
		return names == nil
	})
}
