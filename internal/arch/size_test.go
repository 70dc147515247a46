package arch

import (
	"bufio"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"
)

// The limits for new code. ratchet.txt lists larger places with their sizes. Its entries may
// only shrink, and must be removed once the place is within the limit.
const (
	fileLinesMax     = 500
	functionLinesMax = 70
	structFieldsMax  = 20
	// These two do not apply to tests, and to what only tests use.
	typeMethodsMax = 60
	lineColumnsMax = 140 // a tab counts as four
)

// measured is a place with a size: "path" (a file), "path:func Name", "path:struct Name",
// "directory:methods Type" or "directory:wide lines".
type measured struct {
	name   string
	size   int
	limit  int
	advice string
}

func TestSizes(t *testing.T) {
	allowed := readRatchet(t)
	seen := map[string]bool{}
	for _, m := range measureTree(t, root(t)) {
		ratchet, listed := allowed[m.name]
		seen[m.name] = true
		switch {
		case m.size <= m.limit && listed:
			t.Errorf("%s is down to %d: take it out of ratchet.txt", m.name, m.size)
		case m.size <= m.limit:
		case !listed:
			t.Errorf("%s has size %d, the limit is %d: %s", m.name, m.size, m.limit, m.advice)
		case m.size > ratchet:
			t.Errorf("%s grew from %d to %d; over the limit of %d it may only shrink: %s", m.name, ratchet, m.size, m.limit, m.advice)
		}
	}
	for name := range allowed {
		if !seen[name] {
			t.Errorf("%s is gone: take it out of ratchet.txt", name)
		}
	}
}

func readRatchet(t *testing.T) map[string]int {
	t.Helper()
	f, err := os.Open("ratchet.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	out := map[string]int{}
	for s := bufio.NewScanner(f); s.Scan(); {
		line := strings.TrimSpace(s.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		size, name, ok := strings.Cut(line, " ")
		var n int
		if _, err := fmt.Sscanf(size, "%d", &n); err != nil || !ok {
			t.Fatalf("ratchet.txt: %q: want \"SIZE NAME\"", line)
		}
		out[name] = n
	}
	return out
}

func measureTree(t *testing.T, top string) []measured {
	t.Helper()
	var all []measured
	err := filepath.WalkDir(top, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if n := d.Name(); name != top && (strings.HasPrefix(n, ".") || n == "testdata" || n == "bin") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".pb.go") {
			return nil
		}
		rel, err := filepath.Rel(top, name)
		if err != nil {
			return err
		}
		src, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		found, err := measureFile(filepath.ToSlash(rel), src)
		all = append(all, found...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sumByPackage(all)
}

// sumByPackage adds up the methods of each type, and the wide lines of each package.
func sumByPackage(parts []measured) (all []measured) {
	index := map[string]int{}
	for _, m := range parts {
		i, seen := index[m.name]
		if !seen || strings.Contains(m.name, ".go") {
			index[m.name], all = len(all), append(all, m)
			continue
		}
		if all[i].size += m.size; all[i].advice != m.advice {
			all[i].advice += m.advice
		}
	}
	return all
}

func measureFile(rel string, src []byte) ([]measured, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, rel, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	lines := func(n ast.Node) int { return fset.Position(n.End()).Line - fset.Position(n.Pos()).Line + 1 }
	product := !strings.HasSuffix(rel, "_test.go") && !within(rel, "test") && !within(rel, "bench") && !within(rel, "internal/testing")
	all := []measured{{rel, fset.File(file.FileStart).LineCount(), fileLinesMax, "split the file"}}
	for i, line := range strings.Split(string(src), "\n") {
		if columns := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t"); product && columns > lineColumnsMax {
			advice := fmt.Sprintf("\n%s:%d has %d columns: wrap it at %d", rel, i+1, columns, lineColumnsMax)
			all = append(all, measured{path.Dir(rel) + ":wide lines", 1, 0, advice})
		}
	}
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			all = append(all, measured{rel + ":func " + receiver(d) + d.Name.Name, lines(d), functionLinesMax, "split the function"})
			if typ := strings.TrimSuffix(receiver(d), "."); product && typ != "" {
				all = append(all, measured{path.Dir(rel) + ":methods " + typ, 1, typeMethodsMax, "give one of its jobs a type of its own"})
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				ts, ok := spec.(*ast.TypeSpec)
				if !ok {
					continue
				}
				if st, ok := ts.Type.(*ast.StructType); ok {
					all = append(all, measured{rel + ":struct " + ts.Name.Name, st.Fields.NumFields(), structFieldsMax, "group its fields"})
				}
			}
		}
	}
	return all, nil
}

// receiver returns "Type." for a method, "" for a function.
func receiver(d *ast.FuncDecl) string {
	if d.Recv == nil || len(d.Recv.List) == 0 {
		return ""
	}
	typ := d.Recv.List[0].Type
	if star, ok := typ.(*ast.StarExpr); ok {
		typ = star.X
	}
	if generic, ok := typ.(*ast.IndexExpr); ok {
		typ = generic.X
	}
	if id, ok := typ.(*ast.Ident); ok {
		return id.Name + "."
	}
	return "?."
}

func TestMeasureFileSeesWhatIsTooLarge(t *testing.T) {
	src := "package x\n\nfunc long() {\n" + strings.Repeat("\t_ = 1\n", functionLinesMax) + "}\n"
	got, err := measureFile("x.go", []byte(src))
	if err != nil {
		t.Fatal(err)
	}
	if m := got[1]; m.name != "x.go:func long" || m.size != functionLinesMax+2 || m.size <= m.limit {
		t.Fatalf("measured %+v", m)
	}
}

func TestMethodsAndWideLinesAddUpOverFiles(t *testing.T) {
	src := "package x\n\nfunc (t *T) m() {}\n\t// " + strings.Repeat("é", lineColumnsMax-6) + "\n// " + strings.Repeat("é", lineColumnsMax-3) + "\n"
	var parts []measured
	for _, name := range []string{"x/a.go", "x/b.go", "x/a_test.go"} {
		got, err := measureFile(name, []byte(src))
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, got...)
	}
	sizes := map[string]int{}
	for _, m := range sumByPackage(parts) {
		sizes[m.name] = m.size
	}
	if sizes["x:methods T"] != 2 || sizes["x:wide lines"] != 2 {
		t.Errorf("measured %v", sizes)
	}
}
