package etcd

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/quorate-db/quorate/internal/localcluster"
)

// selfSigned returns a certificate that is its own authority, also as PEM.
func selfSigned(t *testing.T, commonName string) (pair tls.Certificate, certPEM, keyPEM []byte) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: commonName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	certPEM, keyPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	pair, err = tls.X509KeyPair(certPEM, keyPEM)
	must(t, err)
	return pair, certPEM, keyPEM
}

func TestTokensAndCertificates(t *testing.T) {
	dir, first, ctx := t.TempDir(), ports(), testContext(t)
	file := func(name string, text []byte) string {
		must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
		return filepath.Join(dir, name)
	}
	_, serverPEM, serverKey := selfSigned(t, "server")
	known, knownPEM, _ := selfSigned(t, "kube")
	stranger, strangerPEM, _ := selfSigned(t, "stranger")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(serverPEM)
	as := func(c tls.Certificate) *tls.Config {
		return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{c}}
	}
	c := localcluster.New(localcluster.Options{
		Binary: binary(t, "QUORATE_BINARY"), Nodes: 1, HTTPPort: first, PeerPort: first + 1, DataDir: dir, Shards: 1, ReplicationFactor: 1, HTTPS: true,
		ExtraArgs: []string{
			"--auth", "--root-token-file", filepath.Join(dir, "root"), "--etcd-listen", "test=" + local(first+2),
			"--tls-cert", file("cert", serverPEM), "--tls-key", file("key", serverKey), "--tls-ca", file("ca", append(knownPEM, strangerPEM...)),
		},
	})
	must(t, c.StartAll())
	t.Cleanup(func() { _ = c.Kill(1) })
	admin := func(method, path, body string) (answer struct{ Token string }) {
		eventually(t, path, func() error {
			root, _ := os.ReadFile(filepath.Join(dir, "root"))
			req, err := http.NewRequestWithContext(ctx, method, c.Endpoint(1)+path, strings.NewReader(body))
			must(t, err)
			req.Header = http.Header{"Authorization": {"Bearer " + strings.TrimSpace(string(root))}, "Content-Type": {"application/json"}}
			resp, err := (&http.Transport{TLSClientConfig: as(known), DisableKeepAlives: true}).RoundTrip(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if resp.StatusCode/100 != 2 {
				return errors.New(resp.Status)
			}
			return json.NewDecoder(resp.Body).Decode(&answer)
		})
		return answer
	}
	admin("PUT", "/v1/keyspaces/test", "{}")
	admin("POST", "/v1/tokens", `{"name":"cert:kube","grants":[{"role":"writer","prefix":"test/"}]}`)
	token := admin("POST", "/v1/tokens", `{"name":"app","grants":[{"role":"writer","prefix":"test/app/"}]}`).Token
	login := func(cert tls.Certificate, user, password string) (*clientv3.Client, error) {
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{"https://" + local(first+2)}, TLS: as(cert), Username: user, Password: password, Logger: zap.NewNop(), DialTimeout: patience,
		})
		if err == nil {
			t.Cleanup(func() { client.Close() })
		}
		return client, err
	}
	if _, err := login(known, "any", "wrong"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("a wrong password: %v", err)
	}
	kube, err := login(known, "", "")
	must(t, err)
	nobody, err := login(stranger, "", "")
	must(t, err)
	app, err := login(stranger, "any", token)
	must(t, err)
	checkAccess(t, kube, nobody, app)
	checkNativeLeases(t, c.Endpoint(1), as(known), token)
	checkBothProtocols(t, local(first+2), as(known))
}

// checkNativeLeases checks that the token for "app/" has its leases over HTTP too.
func checkNativeLeases(t *testing.T, endpoint string, config *tls.Config, token string) {
	for _, step := range []struct {
		method, path string
		status       int
	}{
		{"POST", "keyspaces/test/leases?ttl=10m&lease=5", 201}, {"PUT", "kv/test/app/leased?lease=5", 201},
		{"POST", "keyspaces/test/leases/5/renew", 200}, {"GET", "keyspaces/test/leases/5", 200},
		{"GET", "keyspaces/test/leases", 403}, {"DELETE", "keyspaces/test/leases/5", 200},
	} {
		req, err := http.NewRequestWithContext(testContext(t), step.method, endpoint+"/v1/"+step.path, nil)
		must(t, err)
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
		must(t, err)
		if resp.Body.Close(); resp.StatusCode != step.status {
			t.Errorf("%s %s: %s, want %d", step.method, step.path, resp.Status, step.status)
		}
	}
}

// checkBothProtocols checks clients that offer both versions of HTTP.
func checkBothProtocols(t *testing.T, address string, both *tls.Config) {
	both.NextProtos = []string{"h2", "http/1.1"}
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(both)))
	must(t, err)
	defer conn.Close()
	must(t, second(pb.NewKVClient(conn).Range(testContext(t), &pb.RangeRequest{Key: []byte("secret")})))
	web := http.Client{Transport: &http.Transport{TLSClientConfig: both, ForceAttemptHTTP2: true}}
	resp, err := web.Post("https://"+address+"/v3/kv/range", "", strings.NewReader(`{"key":"YQ=="}`))
	must(t, err)
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Errorf("JSON over TLS: %s", resp.Status)
	}
}

// checkAccess checks clients that may write everything, nothing, and the keys under "app/".
func checkAccess(t *testing.T, kube, nobody, app *clientv3.Client) {
	ctx := testContext(t)
	eventually(t, "write with a certificate", func() error { return second(kube.Put(ctx, "secret", "s")) })
	foreign, err := kube.Grant(ctx, 600)
	must(t, err)
	must(t, second(kube.Put(ctx, "secret", "s", clientv3.WithLease(foreign.ID))))
	own := app.Watch(ctx, "app/", clientv3.WithPrefix(), clientv3.WithRev(1))
	get, put := clientv3.OpGet("secret"), clientv3.OpPut("app/partial", "")
	for what, err := range map[string]error{
		"an unknown certificate": second(nobody.Get(ctx, "secret")),
		"get":                    second(app.Get(ctx, "secret")),
		"count":                  second(app.Get(ctx, "app/", clientv3.WithFromKey(), clientv3.WithCountOnly())),
		"put":                    second(app.Put(ctx, "secret", "")),
		"get after a put":        second(app.Txn(ctx).Then(put, get).Commit()),
		"nested delete":          second(app.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpDelete("secret")}, nil)).Commit()),
		"compared range":         second(app.Txn(ctx).If(clientv3.Compare(clientv3.Value("app/").WithRange("z"), "=", "s")).Then(put).Commit()),
		"revoke":                 second(app.Revoke(ctx, foreign.ID)),
		"leases":                 second(app.Leases(ctx)),
		"compact":                second(app.Compact(ctx, 2)),
		"watch":                  (func(r clientv3.WatchResponse) error { return r.Err() })(<-app.Watch(ctx, "secret")),
	} {
		if err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("%s: %v", what, err)
		}
	}
	wrote, err := app.Txn(ctx).Then(clientv3.OpPut("app/k", "v"), clientv3.OpGet("app/k")).Commit()
	must(t, err)
	if events := eventsThrough(t, own, wrote.Header.Revision); len(events) != 1 {
		t.Errorf("the token's watch has %v", events)
	}
	session, err := concurrency.NewSession(app)
	must(t, err)
	must(t, concurrency.NewMutex(session, "app/lock").Lock(ctx))
	must(t, session.Close())
}

func second[T any](_ T, err error) error { return err }
