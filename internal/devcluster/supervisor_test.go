package devcluster

import (
	"context"
	"encoding/json"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/test/memdata"
)

// TestDevRemembersItsNodes: a restart starts added nodes again, but not removed ones.
func TestDevRemembersItsNodes(t *testing.T) {
	dir := t.TempDir()
	o := Options{Nodes: 3, Port: 20001, Shards: 1, Zones: []string{"a", "b"}}
	open := func(o Options) *supervisor {
		t.Helper()
		d, err := newSupervisor(o, dir, "/nonexistent", os.Stdout, &strings.Builder{})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	d := open(o)
	d.addNode("")
	d.addNode("x")
	d.cluster.Retire(2)
	if err := d.saveRecord(); err != nil {
		t.Fatal(err)
	}
	founded := d.cluster.Args(1)
	for _, o := range []Options{o, {Nodes: 2, NodesGiven: true, Port: o.Port, Shards: 1, Zones: o.Zones}, {Nodes: 5, NodesGiven: true, Port: o.Port, Shards: 1, Zones: o.Zones}} {
		d = open(o)
		if !slices.Equal(d.live(), []int{1, 3, 4, 5}) || d.zone(4) != "b" || d.zone(5) != "x" {
			t.Errorf("live %v, zones %q %q", d.live(), d.zone(4), d.zone(5))
		}
		if !slices.Equal(d.cluster.Args(1), founded) {
			t.Errorf("%q\n%q", d.cluster.Args(1), founded)
		}
	}
	if args := strings.Join(d.cluster.Args(5), " "); !strings.Contains(args, "--expect 3") || !strings.HasSuffix(args, "--zone x") || !strings.Contains(args, "--join 127.0.0.1:20101,127.0.0.1:20102,127.0.0.1:20103 ") {
		t.Error(args)
	}
	d = open(Options{Nodes: 6, NodesGiven: true, Port: o.Port, Shards: 1})
	if !slices.Equal(d.live(), []int{1, 3, 4, 5, 6}) {
		t.Errorf("live %v", d.live())
	}
	if err := d.cluster.StartAll(); err == nil {
		t.Error("started what is not there")
	}
	for _, text := range []string{"", "{}", `{"founders":3,"nodes":[{}]}`, `{"founders":-1,"nodes":[{}]}`} {
		if err := os.WriteFile(filepath.Join(dir, "dev.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := newSupervisor(o, dir, "", os.Stdout, &strings.Builder{}); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}

// TestDevControl asks over the socket. The binary does not exist, so the answer is why
// no node could be started, and its number is not used again.
func TestDevControl(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	d, err := newSupervisor(Options{Nodes: 1, Port: 20001, Shards: 1}, t.TempDir(), "/nonexistent", &strings.Builder{}, &strings.Builder{})
	if err != nil {
		t.Fatal(err)
	}
	control, err := d.listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	control.serve()
	if _, err := AddNode(t.Context(), 20001, "z"); err == nil || !strings.Contains(err.Error(), "/nonexistent") {
		t.Errorf("%v", err)
	}
	if !d.cluster.Retired(2) || d.zone(2) != "z" {
		t.Errorf("node2 is not retired, zone %q", d.zone(2))
	}
	var record clusterRecord
	if data, err := os.ReadFile(d.recordPath()); err != nil || json.Unmarshal(data, &record) != nil || !record.Nodes[1].Removed {
		t.Errorf("%+v, %v", record, err)
	}
	if _, err := AddNode(t.Context(), 20002, ""); err == nil || !strings.HasSuffix(err.Error(), "; try --port 20001") {
		t.Errorf("%v", err)
	}
	if _, err := KillNode(t.Context(), 20001, "node7"); err == nil || err.Error() != `no node is called "node7": there are node1` {
		t.Errorf("%v", err)
	}
	if _, err := d.listen(t.Context()); err == nil || !strings.Contains(err.Error(), "another 'quorate dev'") {
		t.Errorf("%v", err)
	}
	control.close()
	if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
	// One that was killed left its socket.
	path, err := socketPath(20001, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if control, err = d.listen(t.Context()); err != nil {
		t.Fatal(err)
	}
	control.close()
}

// TestShellWords: what dev prints for a shell is read by it as it was meant.
func TestShellWords(t *testing.T) {
	for want, in := range map[string][]string{
		"quorate serve --data-dir /a/b-1": {"quorate", "serve", "--data-dir", "/a/b-1"},
		`'a b' '' 'it'\''s' '$HOME'`:      {"a b", "", "it's", "$HOME"},
	} {
		if got := shellWords(in...); got != want {
			t.Errorf("%q: %s, want %s", in, got, want)
		}
	}
}

// TestDevSaysThatItsTokenIsRefused: dev soon reports that its root token was revoked.
func TestDevSaysThatItsTokenIsRefused(t *testing.T) {
	tokens, _ := memdata.NewTokens()
	cluster := &memdata.Cluster{}
	node := httptest.NewServer(httpd.New(httpd.Options{Data: memdata.New(0xa1, 7), Cluster: cluster, Health: cluster, Access: tokens, Self: 0xa1}).Handler())
	defer node.Close()
	_, text, _ := net.SplitHostPort(node.Listener.Addr().String())
	port, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	d, err := newSupervisor(Options{Nodes: 1, Port: port, Shards: 1, Auth: true}, dir, "/nonexistent", os.Stdout, &strings.Builder{})
	if err != nil {
		t.Fatal(err)
	}
	d.token.wait = time.Millisecond
	other, _, _ := access.Mint()
	if err := os.WriteFile(d.tokenPath(), []byte(other+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err = d.waitReady(ctx)
	if err == nil || ctx.Err() != nil || !strings.Contains(err.Error(), "the token in "+d.tokenPath()+" is refused") || strings.Contains(err.Error(), other) {
		t.Errorf("%v, %v", err, ctx.Err())
	}
}
