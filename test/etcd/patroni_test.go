package etcd

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patroniTTL is the life of the leader's key without a renewal.
const patroniTTL = 20 * time.Second

const patroniConfig = `
scope: db
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd3: {hosts: "%[3]s"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 1, retry_timeout: 9}
  initdb: [no-sync, {auth: trust}]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  data_dir: %[5]s/data
  bin_dir: %[6]s
  pgpass: %[5]s/pgpass
  basebackup: [no-sync, {checkpoint: fast}]
  parameters: {unix_socket_directories: %[5]s, fsync: "off", shared_buffers: 16MB}
  authentication: {superuser: {username: postgres}, replication: {username: replicator, password: secret}}
`

// startPatroni starts Patroni with a PostgreSQL, and returns the URL of its API and a function that kills both.
func startPatroni(t *testing.T, name, etcd string) (api string, kill func()) {
	bins, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(bins) == 0 {
		t.Fatal("PostgreSQL is not installed: run make deps")
	}
	dir, err := os.MkdirTemp("", "patroni") // t.TempDir is closed to other users
	must(t, err)
	first, config := ports(), filepath.Join(dir, "patroni.yml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, patroniConfig, name, local(first), etcd, local(first+1), dir, bins[len(bins)-1]), 0o644))
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	cmd := exec.Command("patroni", config)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = dir, log, log, []string{"PATH=/usr/bin:/bin", "HOME=" + dir}
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		u, err := user.Lookup("postgres")
		must(t, err)
		uid, _ := strconv.Atoi(u.Uid)
		gid, _ := strconv.Atoi(u.Gid)
		must(t, os.Chown(dir, uid, gid))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	}
	must(t, cmd.Start())
	kill = func() {
		if cmd.Process.Kill() != nil {
			return // not again
		}
		_ = cmd.Wait()
		text, _ := os.ReadFile(filepath.Join(dir, "data", "postmaster.pid"))
		line, _, _ := strings.Cut(string(text), "\n")
		if pid, err := strconv.Atoi(line); err == nil && pid > 1 {
			_ = syscall.Kill(pid, syscall.SIGQUIT) // PostgreSQL stops at once
		}
	}
	t.Cleanup(func() {
		kill()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("%s:\n%s", name, text[max(0, len(text)-3000):])
		}
		log.Close()
		_ = os.RemoveAll(dir)
	})
	return "http://" + local(first), kill
}

func TestPatroniFailsOverOnlyWithItsPrimary(t *testing.T) {
	c := startQuorate(t, 3)
	await := func(url string) {
		eventually(t, url, func() error {
			_, err := request("GET", url, "")
			return err
		})
	}
	// Patroni is told one node, and learns the others from it.
	victim := c.leader(t)
	first, killFirst := startPatroni(t, "first", c.etcd[victim-1])
	await(first + "/primary")
	standby, _ := startPatroni(t, "second", c.etcd[victim-1])
	await(standby + "/replica")
	client := connect(t, c.etcd[victim%3])
	leader := func() string {
		got, err := client.Get(testContext(t), "/service/db/leader")
		must(t, err)
		return fmt.Sprint(got.Kvs)
	}

	before := leader()
	must(t, c.Kill(victim))
	time.Sleep(patroniTTL * 3 / 2) // a key that is no longer renewed expires
	if after := leader(); after != before || !strings.Contains(after, "first") {
		t.Fatalf("the leader's key was %s, and is %s", before, after)
	}
	await(first + "/primary")

	killFirst()
	await(standby + "/primary")
}
