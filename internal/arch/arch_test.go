// Package arch checks the repository against docs/internals/architecture.md: which packages may
// import which, which packages may use a library, and how large files, functions and structs
// may be.
package arch

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/quorate-db/quorate"

// arrows lists, for each package, the packages of this repository that its non-test code may
// import. An entry covers subpackages without their own entry. Everything may import kv,
// internal/task and internal/invariants.
var arrows = map[string][]string{
	"kv":                       {"kv"},
	"store":                    {"kv", "internal/cpu", "store", "internal/reread", "internal/staging", "internal/codec"},
	"raftnode":                 {"kv", "raftnode", "internal/reread", "internal/staging", "internal/timing", "internal/disk/pebbleutil", "internal/codec"},
	"raftnode/peer":            {"kv", "internal/socket"},
	"raftnode/raftlog":         {"kv", "internal/disk/pebbleutil", "internal/reread", "internal/codec"},
	"store/engine":             {"kv", "internal/cpu", "internal/disk/pebbleutil", "internal/reread", "internal/staging"},
	"internal/disk/pebbleutil": {},
	"internal/codec":           {},
	"internal/prefixmap":       {},
	"internal/staging":         {"kv", "internal/disk/pebbleutil"},
	"internal/reread":          {},
	"router":                   {"kv", "internal/admission", "router", "internal/proposal", "internal/timing"},
	"router/internal/watch":    {"kv", "router/routerpb", "internal/prefixmap"},
	"internal/invariants":      {},
	"internal/task":            {},
	"internal/socket":          {},
	"internal/proposal":        {"kv"},
	"placement":                {"kv", "placement", "internal/access"},
	"placement/meta":           {"kv", "placement/metapb", "internal/access"},
	"placement/metapb":         {"kv"},
	"placement/metatest":       {"kv", "placement/metapb"},
	"placement/plan":           {"kv", "placement/meta", "placement/metapb", "placement/internal"},
	"httpd":                    {"kv", "internal/access", "internal/gateway", "internal/history", "internal/load", "internal/timing", "internal/profile"},
	"httpd/h1":                 {"internal/socket"},
	"httpd/console":            {},
	"client":                   {"kv"},
	"metrics":                  {"kv", "internal/admission", "internal/spool"},
	"internal/admission":       {"kv", "internal/timing"},
	"internal/access":          {"kv"},
	"internal/gateway/limit":   {},
	"internal/gateway":         {"internal/gateway/limit", "internal/socket", "kv", "internal/admission", "internal/access", "internal/history", "internal/load", "internal/timing"},
	"internal/history":         {"kv"},
	"internal/load":            {"kv", "internal/proposal", "placement/metapb"},
	"internal/cpu":             {},
	"internal/etcdapi":         {"kv", "internal/admission", "internal/gateway", "internal/etcdapi", "internal/socket", "internal/timing", "internal/prefixmap"},
	"internal/arch":            {},
	"internal/pki":             {"kv", "internal/textfile"},
	"internal/audit":           {},
	"internal/auth":            {"kv", "placement/meta", "raftnode/peer", "internal/access", "internal/atomicfile", "internal/audit", "internal/survey"},
	"internal/tracing":         {"kv", "internal/timing"},
	"internal/profile":         {"kv"},
	"internal/bundle":          {"kv", "client"},
	"internal/timing":          {"kv"},
	"internal/slowlog":         {"kv", "raftnode/peer", "internal/survey", "internal/timing"},
	"internal/survey":          {"kv", "raftnode/peer"},
	"internal/testing/pinned":  {},
	"internal/testing/faultfs": {},
	"internal/testing/sample":  {},
	"internal/testing/plant":   {},
	"internal/testing/replay":  {},
	"internal/testing/simnet":  {"kv", "raftnode/peer"},
	"internal/atomicfile":      {},
	"internal/backup":          {"kv", "client", "internal/atomicfile", "internal/bulk"},
	"internal/bulk":            {"kv", "client"},
	"internal/etcdimport":      {"kv", "client", "internal/bulk"},
	"internal/spool":           {},
	"internal/textfile":        {},
	"internal/transfer":        {"kv", "client", "internal/access", "internal/bulk"},
	"internal/bench":           {"kv", "client", "internal/bench"},
	"internal/distant":         {},
	"internal/job":             {},
	"internal/localcluster":    {},
	"internal/devcluster":      {"client", "internal/atomicfile", "internal/distant", "internal/localcluster", "internal/pki"},
	"internal/shards":          {"kv", "store", "raftnode", "router", "placement", "internal/proposal", "internal/load"},
	"internal/selfcheck":       {"kv", "store", "raftnode", "placement", "internal/shards", "internal/reread", "internal/disk/pebbleutil"},
	"internal/diskspace":       {"kv", "store", "raftnode", "internal/proposal"},
	"internal/recovery":        {"kv", "store", "raftnode", "placement", "internal/shards", "internal/reread"},
	"internal/server":          {"kv", "store", "raftnode", "router", "placement", "httpd", "metrics", "internal"},
	"internal/testing/sim":     {"kv", "store", "raftnode", "router", "placement", "internal"},
	"cmd":                      {"kv", "store", "raftnode", "router", "placement", "httpd", "client", "metrics", "internal", "cmd"},
	"test":                     {"kv", "client", "internal", "test"},
}

// confined lists libraries that only the named packages may import.
var confined = map[string][]string{
	"github.com/hashicorp/raft":               {"raftnode/internal/adapter", "raftnode/raftlog"},
	"github.com/hashicorp/raft-boltdb":        {"raftnode/raftlog"},
	"go.etcd.io/bbolt":                        {"raftnode/raftlog"},
	"go.etcd.io/etcd":                         {"internal/etcdapi", "internal/etcdimport"},
	"google.golang.org/grpc":                  {"internal/etcdapi", "internal/etcdimport"},
	"github.com/gorilla/mux":                  {"httpd"},
	"github.com/prometheus/client_golang":     {"metrics", "internal/etcdapi"},
	"github.com/spf13/cobra":                  {"cmd"},
	"github.com/cockroachdb/pebble":           {"store/engine", "raftnode/raftlog", "internal/disk/pebbleutil"},
	"github.com/HdrHistogram/hdrhistogram-go": {"internal/bench"},
	module + "/kv/api":                        {"httpd", "client", "internal/backup"},
	"github.com/klauspost/compress":           {"internal/backup"},
	"go.opentelemetry.io":                     {"internal/tracing"},
	"filippo.io/age":                          {"internal/backup"},
	"github.com/aws":                          {"internal/backup"},
}

// fileSystemSeam is Pebble's file system interface. Any package that receives a file system may
// import it.
const fileSystemSeam = "github.com/cockroachdb/pebble/v2/vfs"

type goPackage struct {
	ImportPath   string
	Dir          string
	Imports      []string
	TestImports  []string
	XTestImports []string
	GoFiles      []string
}

func listPackages(t *testing.T) []goPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,Imports,TestImports,XTestImports,GoFiles", "./...")
	cmd.Dir = root(t)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var pkgs []goPackage
	for dec := json.NewDecoder(out); ; {
		var p goPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		pkgs = append(pkgs, p)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	return pkgs
}

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// entryOf returns the most specific entry of table that covers the package, "" if there is none.
func entryOf[V any](rel string, table map[string]V) string {
	best := ""
	for entry := range table {
		if within(rel, entry) && len(entry) > len(best) {
			best = entry
		}
	}
	return best
}

func within(rel, entry string) bool { return rel == entry || strings.HasPrefix(rel, entry+"/") }

func TestArrows(t *testing.T) {
	for _, p := range listPackages(t) {
		rel := strings.TrimPrefix(p.ImportPath, module+"/")
		entry := entryOf(rel, arrows)
		if entry == "" {
			t.Errorf("%s is not listed in docs/internals/architecture.md; add it there and to arrows", rel)
			continue
		}
		for _, v := range forbidden(rel, p.Imports, arrows[entry]) {
			t.Errorf("%s imports %s; %s may import only %v", rel, v, entry, arrows[entry])
		}
	}
}

// forbidden returns the imports from this repository that are neither kv nor in allowed.
func forbidden(rel string, imports, allowed []string) []string {
	var bad []string
	for _, imp := range imports {
		target, ours := strings.CutPrefix(imp, module+"/")
		if !ours || within(target, "kv") || target == "internal/task" || target == "internal/invariants" || within(target, rel) {
			continue
		}
		if !slices.ContainsFunc(allowed, func(a string) bool { return within(target, a) }) {
			bad = append(bad, target)
		}
	}
	return bad
}

func TestOnlyTestsUseTestMachinery(t *testing.T) {
	for _, p := range listPackages(t) {
		rel := strings.TrimPrefix(p.ImportPath, module+"/")
		if within(rel, "test") || within(rel, "internal/testing") {
			continue
		}
		for _, imported := range p.Imports {
			if within(imported, module+"/internal/testing") {
				t.Errorf("%s imports %s outside its tests", rel, imported)
			}
		}
	}
}

func TestForbiddenFindsAWrongArrow(t *testing.T) {
	got := forbidden("router", []string{module + "/kv", module + "/raftnode", "fmt"}, arrows["router"])
	if !slices.Equal(got, []string{"raftnode"}) {
		t.Fatalf("forbidden = %v, want [raftnode]", got)
	}
}

func TestConfinedLibraries(t *testing.T) {
	for _, p := range listPackages(t) {
		rel := strings.TrimPrefix(p.ImportPath, module+"/")
		for _, imp := range p.Imports {
			if imp == fileSystemSeam {
				continue
			}
			for lib, users := range confined {
				if !strings.HasPrefix(imp, lib) {
					continue
				}
				if !slices.ContainsFunc(users, func(r string) bool { return within(rel, r) }) {
					t.Errorf("%s imports %s, which is confined to %v", rel, imp, users)
				}
			}
		}
	}
}

// The gateway serves every protocol, so it speaks none.
func TestGatewayKnowsNoProtocol(t *testing.T) {
	packages := listPackages(t)
	i := slices.IndexFunc(packages, func(p goPackage) bool { return p.ImportPath == module+"/internal/gateway" })
	if i < 0 {
		t.Fatal("there is no package internal/gateway")
	}
	for _, imp := range packages[i].Imports {
		for _, protocol := range []string{"net/http", "net/url", "encoding/json", "google.golang.org/grpc"} {
			if within(imp, protocol) {
				t.Errorf("internal/gateway imports %s: that belongs in an edge, such as httpd", imp)
			}
		}
	}
}
