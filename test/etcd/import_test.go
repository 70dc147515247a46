package etcd

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate-db/quorate/client"
)

// importThrough runs 'quorate keyspaces import' through a proxy with TLS, which calls meanwhile before it
// passes on the request for the second page.
func importThrough(t *testing.T, c *cluster, name, source string, meanwhile func(), args ...string) (string, error) {
	var ranges atomic.Int32
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: source})
	proxy := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v3/kv/range" && ranges.Add(1) == 3 {
			meanwhile()
		}
		// The server closes a request's body when the response begins. If the proxy is still reading it, a
		// watch breaks off.
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw}), 0o600))
	args = append([]string{"keyspaces", "import", name, proxy.URL, "--from-ca-file", ca, "--endpoint", c.Endpoint(1)}, args...)
	cmd := exec.CommandContext(testContext(t), binary(t, "QUORATE_BINARY"), args...)
	cmd.Env = append(os.Environ(), "QUORATE_FROM_PASSWORD=secret")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestImport(t *testing.T) {
	c, address, ctx := startQuorate(t, 1), startEtcd(t), testContext(t)
	source := connect(t, address)
	done := func(_ any, err error) {
		if err != nil {
			t.Error(err)
		}
	}
	var leases [3]clientv3.LeaseID // with keys, without, and one that ends during an import
	for i := range leases {
		granted, err := source.Grant(ctx, 3600)
		must(t, err)
		leases[i] = granted.ID
	}
	for i := range 150 {
		done(source.Put(ctx, fmt.Sprintf("/k\xff%03d", i%100), fmt.Sprint(i)))
	}
	done(source.Put(ctx, "large", strings.Repeat("\x01", 1<<20)))
	done(source.Put(ctx, "leased", "", clientv3.WithLease(leases[0])))
	done(source.Put(ctx, "short", "", clientv3.WithLease(leases[2])))

	if out, err := importThrough(t, c, "expiry", address, func() { done(source.Revoke(ctx, leases[2])) }); err != nil {
		t.Errorf("a lease ends during the import: %v\n%s", err, out)
	}
	for name, change := range map[string]func(){
		"put":    func() { done(source.Put(ctx, "late", "")) },
		"delete": func() { done(source.Delete(ctx, "/k\xff000")) },
	} {
		if out, err := importThrough(t, c, name, address, change); err == nil || !strings.Contains(out, "has changed during the import") {
			t.Errorf("a %s during the import: %v\n%s", name, err, out)
		}
	}

	want, err := source.Get(ctx, "", clientv3.WithPrefix())
	must(t, err)
	done(source.UserAdd(ctx, "root", "secret"))
	done(source.UserGrantRole(ctx, "root", "root"))
	done(source.AuthEnable(ctx))
	if out, err := importThrough(t, c, "copy", address, func() {}); err == nil {
		t.Errorf("an import without a user has succeeded:\n%s", out)
	}
	if out, err := importThrough(t, c, "copy", address, func() {}, "--from-user", "root"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	db, err := client.New(client.Config{Endpoints: c.Endpoints()})
	must(t, err)
	defer db.Close()
	got, err := db.Page(ctx, client.Range{Prefix: "copy/", PageItems: 1000}, "")
	if err != nil || len(got.Items) != len(want.Kvs) {
		t.Fatalf("%d of %d keys: %v", len(got.Items), len(want.Kvs), err)
	}
	for i, w := range want.Kvs {
		if g := got.Items[i]; g.Key != "copy/"+string(w.Key) || string(g.Value) != string(w.Value) || g.Revision != w.ModRevision ||
			g.CreateRevision != w.CreateRevision || g.Writes != w.Version || g.Lease != w.Lease {
			t.Errorf("key %q differs from the source's", w.Key)
		}
	}
	for _, id := range leases[:2] {
		if l, err := db.Lease(ctx, "copy", int64(id)); err != nil || l.TTL.String() != "1h" {
			t.Errorf("lease %d: %+v, %v", id, l, err)
		}
	}
}
