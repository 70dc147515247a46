//go:build blackbox

package install

import (
	"archive/zip"
	"bytes"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/test/harness"
)

const module = "github.com/quorate-db/quorate"

// TestGoInstall publishes the checkout in a module proxy on disk, and installs a version from it.
// The other modules come from this machine's cache.
func TestGoInstall(t *testing.T) {
	checkout, sh := shell{dir: harness.Root(t)}, shell{dir: t.TempDir()}
	checkout.run(t, "go", "mod", "download")
	versions := filepath.Join(sh.dir, "proxy", module, "@v")
	write(t, filepath.Join(versions, "list"), version+"\n")
	write(t, filepath.Join(versions, version+".info"), `{"Version":"`+version+`"}`)
	write(t, filepath.Join(versions, version+".mod"), read(t, checkout.dir, "go.mod"))
	write(t, filepath.Join(versions, version+".zip"), moduleZip(t, checkout))

	cache := strings.TrimSpace(checkout.run(t, "go", "env", "GOMODCACHE"))
	sh.with(
		"GOPROXY=file://"+sh.dir+"/proxy,file://"+cache+"/cache/download", "GOSUMDB=off", "GOPRIVATE=", "GONOPROXY=",
		"GOMODCACHE="+sh.dir+"/modules", "GOBIN="+sh.dir+"/bin",
		"GOFLAGS="+os.Getenv("GOFLAGS")+" -modcacherw -trimpath", "CGO_ENABLED=0", // as in a release, so that both share the build cache
	).run(t, "go", "install", module+"/cmd/quorate@"+version)
	tryCluster(t, filepath.Join(sh.dir, "bin", "quorate"), version)
}

// moduleZip returns the files of the module as a proxy serves them: without the modules inside it.
func moduleZip(t *testing.T, checkout shell) string {
	names := strings.Split(checkout.run(t, "git", "ls-files", "-coz", "--exclude-standard"), "\x00")
	nested := func(name string) bool {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			if slices.Contains(names, dir+"/go.mod") {
				return true
			}
		}
		return false
	}
	var out bytes.Buffer
	archive := zip.NewWriter(&out)
	for _, name := range names {
		if info, err := os.Lstat(filepath.Join(checkout.dir, name)); err != nil || !info.Mode().IsRegular() || nested(name) {
			continue
		}
		w, err := archive.Create(module + "@" + version + "/" + name)
		check(t, err)
		_, err = w.Write([]byte(read(t, checkout.dir, name)))
		check(t, err)
	}
	check(t, archive.Close())
	return out.String()
}
