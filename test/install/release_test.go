//go:build blackbox

package install

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate-db/quorate/test/harness"
)

const version = "v1.2.3-rc1"

// TestRelease builds the release of this platform, and uses each of its files.
func TestRelease(t *testing.T) {
	need(t, "make", "dpkg", "npm", "tsc", "python3")
	dist, err := os.MkdirTemp("", "quorate-release-") // unlike t.TempDir, other users can be let in
	check(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dist) })
	check(t, os.Chmod(dist, 0o755))
	shell{dir: harness.Root(t)}.run(t, "make", "release", "VERSION="+version, "PLATFORMS=linux/"+runtime.GOARCH, "DIST="+dist)

	sh, name := shell{dir: dist}, "quorate_1.2.3-rc1_linux_"+runtime.GOARCH
	contains(t, sh.run(t, "sha256sum", "-c", "SHA256SUMS"), name+".deb: OK", name+".rpm: OK", name+".tar.gz: OK")

	t.Run("archive", func(t *testing.T) {
		contains(t, sh.run(t, "tar", "-xvf", name+".tar.gz"), "/LICENSE", "/man/quorate.1.gz", "/completions/quorate.zsh", "/systemd/quorate.service")
		contains(t, sh.run(t, filepath.Join(dist, name, "quorate"), "--version"), version)
	})
	t.Run("javascript", func(t *testing.T) {
		contains(t, sh.run(t, "tar", "-tf", "quorate_1.2.3-rc1_js.tgz"), "package/dist/index.js\n", "package/dist/index.d.ts\n", "package/LICENSE\n")
		contains(t, sh.run(t, "tar", "-xOf", "quorate_1.2.3-rc1_js.tgz", "package/package.json"), `"version": "1.2.3-rc1"`)
	})
	t.Run("python", func(t *testing.T) {
		const program = "import sys; sys.path.insert(0, sys.argv[1]); import quorate; print(quorate.__version__)"
		contains(t, sh.run(t, "python3", "-c", program, "quorate-1.2.3rc1-py3-none-any.whl"), "1.2.3rc1")
	})
	t.Run("rpm", func(t *testing.T) {
		need(t, "rpm")
		contains(t, sh.run(t, "rpm", "--dbpath", t.TempDir(), "-qpil", name+".rpm"),
			"1.2.3~rc1", "/usr/bin/quorate\n", "/usr/lib/systemd/system/quorate.service\n", "/usr/share/man/man1/quorate.1.gz\n")
	})

	// dpkg installs into a directory that stands for the root of a machine.
	root := filepath.Join(dist, "root")
	write(t, filepath.Join(root, "var/lib/dpkg/status"), "")
	dpkg := func(args ...string) string {
		return sh.with("PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin").run(t, append([]string{
			"dpkg", "--root", root, "--log", os.DevNull, "--force-not-root", "--force-script-chrootless"}, args...)...)
	}
	contains(t, dpkg("--install", name+".deb"), "(1.2.3~rc1)", "systemctl enable --now quorate")
	binary := filepath.Join(root, "usr/bin/quorate")
	t.Run("cluster", func(t *testing.T) { testTimeZones(t, root, tryCluster(t, binary, version)) })
	t.Run("manual", func(t *testing.T) { testManual(t, root) })
	t.Run("units", func(t *testing.T) { testUnits(t, root) })
	t.Run("service", func(t *testing.T) { testService(t, root) })

	// An upgrade keeps the settings, and a removal the data too.
	write(t, filepath.Join(root, "etc/quorate.env"), "QUORATE_NAME=mine\n")
	write(t, filepath.Join(root, "var/lib/quorate/kept"), "data")
	dpkg("--install", name+".deb")
	dpkg("--remove", "quorate")
	contains(t, read(t, root, "etc/quorate.env")+read(t, root, "var/lib/quorate/kept"), "mine", "data")
	if _, err := os.Stat(binary); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the binary after the removal: %v", err)
	}
}

// testTimeZones runs the binary where there are no files of time zones, as in the image.
func testTimeZones(t *testing.T, root string, sh shell) {
	needRoot(t)
	sh.run(t, filepath.Join(root, "usr/bin/quorate"), "backup", filepath.Join(root, "backup"))
	verify := func(zone, at string) string {
		cmd := sh.with("TZ="+zone).command(t.Context(), "/usr/bin/quorate", "backup", "verify", "/backup", "--at", at)
		cmd.Dir, cmd.SysProcAttr.Chroot = "/", root
		out, _ := cmd.CombinedOutput() // the backup does not reach that moment, and the error names its version
		return string(out)
	}
	utc := regexp.MustCompile(`\(version \d+\)`).FindString(verify("UTC", "2090-01-01 11:00"))
	if utc == "" {
		t.Fatal("the error names no version")
	}
	contains(t, verify("Europe/Berlin", "2090-01-01 12:00"), utc)
	contains(t, verify("Europe/Atlantis", "2090-01-01 12:00"), "unknown time zone")
	contains(t, verify("Europe/Atlantis", "2090-01-01T12:00:00+01:00"), utc)
}

func testManual(t *testing.T, root string) {
	need(t, "man")
	sh := shell{dir: filepath.Join(root, "usr/share")}.with("LC_ALL=C.UTF-8", "MANWIDTH=200")
	contains(t, sh.run(t, "man", "-M", filepath.Join(sh.dir, "man"), "quorate"), "quorate-backup(1)", "  quorate put greeting hello\n", "'quorate dev'")
	contains(t, sh.run(t, "man", "-M", filepath.Join(sh.dir, "man"), "quorate-backup-verify"), "--max-age", "Read every byte")
	contains(t, sh.run(t, "bash", "-c", ". bash-completion/completions/quorate && complete -p quorate"), "__start_quorate")
}

func testUnits(t *testing.T, root string) {
	need(t, "systemd-analyze")
	sh := shell{dir: t.TempDir()}
	for _, name := range []string{"quorate.service", "quorate-backup.service", "quorate-backup.timer"} {
		write(t, filepath.Join(sh.dir, name), strings.ReplaceAll(read(t, root, "usr/lib/systemd/system", name), "=/usr/bin/", "="+root+"/usr/bin/"))
	}
	// It exits with 0 if it only ignores a line, such as one in the wrong section.
	for line := range strings.Lines(sh.run(t, "systemd-analyze", "verify", "./quorate.service", "./quorate-backup.service", "./quorate-backup.timer")) {
		if strings.Contains(line, "quorate") {
			t.Error(line)
		}
	}
	contains(t, read(t, sh.dir, "quorate.service"), "\nStartLimitIntervalSec=0\n", "\nRestart=always\n")
}

// unit returns the variables and the commands of an installed unit, with all paths below root.
func unit(t *testing.T, root, name string) (env []string, commands [][]string) {
	paths := strings.NewReplacer("/usr/bin", root+"/usr/bin", "/var/lib", root+"/var/lib",
		"${CREDENTIALS_DIRECTORY}", root+"/credentials", "%d", root+"/credentials")
	for line := range strings.Lines(paths.Replace(read(t, root, "usr/lib/systemd/system", name))) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "Environment":
			env = append(env, value)
		case "ExecStart":
			commands = append(commands, strings.Fields(value))
		}
	}
	return env, commands
}

// testService runs the commands of the units as systemd would: as a user of their own. In between,
// root recovers the node.
func testService(t *testing.T, root string) {
	needRoot(t)
	const uid = 61234
	binary, data, port := filepath.Join(root, "usr/bin/quorate"), filepath.Join(root, "var/lib/quorate"), harness.FreePorts(t, 2, 0)
	admin := shell{dir: root}.with(fmt.Sprintf("QUORATE_ENDPOINT=http://127.0.0.1:%d", port), "QUORATE_CONFIG_DIR="+root+"/config")
	service := admin.with(fmt.Sprintf("QUORATE_HTTP_LISTEN=127.0.0.1:%d", port), fmt.Sprintf("QUORATE_PEER_LISTEN=127.0.0.1:%d", port+1))
	service.user = &syscall.Credential{Uid: uid, Gid: uid}
	admin.run(t, binary, "secret", "new", "--out", root+"/etc/quorate/cluster.secret")
	admin.run(t, "install", "-d", "-m700", "-o", fmt.Sprint(uid), "-g", fmt.Sprint(uid), data, data+"-backup", root+"/credentials")
	admin.run(t, "install", "-m400", "-o", fmt.Sprint(uid), root+"/etc/quorate/cluster.secret", root+"/credentials")
	admin = admin.with("QUORATE_TOKEN_FILE=" + data + "/root.token")

	env, commands := unit(t, root, "quorate.service")
	stop := service.with(env...).start(t, commands[0]...)
	admin.await(t, binary, "put", "greeting", "hello")
	stop()

	admin.run(t, binary, "recover", "--data-dir", data, "--yes")
	if left := admin.run(t, "find", data, "!", "-uid", fmt.Sprint(uid)); left != "" {
		t.Fatalf("the service does not own:\n%s", left)
	}
	service.with(env...).start(t, commands[0]...)
	contains(t, admin.await(t, binary, "get", "greeting"), "hello")

	admin.run(t, binary, "token", "create", "--role", "reader", "--name", "backup", "--out", root+"/credentials/token")
	check(t, os.Chown(root+"/credentials/token", uid, uid))
	env, commands = unit(t, root, "quorate-backup.service")
	for _, command := range commands {
		contains(t, service.with(env...).run(t, command...), "KEYS")
	}
}
