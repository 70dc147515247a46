package devcluster

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/pki"
)

// TestDevMakesASecret: dev creates a private secret once, unless --insecure is set or the nodes
// already have one.
func TestDevMakesASecret(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, secretFile)
	d := &supervisor{dir: dir}
	var first pki.Secret
	for i := range 2 {
		args, err := d.secretArgs()
		if err != nil || strings.Join(args, " ") != "--cluster-secret-file "+path {
			t.Fatalf("%v, %v", args, err)
		}
		secrets, err := pki.ReadSecrets(path)
		if err != nil || i > 0 && secrets[0] != first {
			t.Fatalf("start %d: %v, %v", i, secrets, err)
		}
		first = secrets[0]
	}
	for name, o := range map[string]Options{"insecure": {Insecure: true}, "in the environment": {OwnSecret: true}} {
		other := &supervisor{o: o, dir: t.TempDir()}
		if args, err := other.secretArgs(); len(args) != 0 || err != nil {
			t.Errorf("%s: %v, %v", name, args, err)
		}
		if files, _ := os.ReadDir(other.dir); len(files) != 0 {
			t.Errorf("%s: made %v", name, files)
		}
	}
}

// TestDevTLS: the nodes serve HTTPS, dev trusts them and prints how clients do. This requires a
// secret.
func TestDevTLS(t *testing.T) {
	own := pki.NewSecret()
	ring, err := pki.NewKeyring([]pki.Secret{own}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		o    Options
		told string // "" = nothing
	}{
		"plain":                 {Options{}, ""},
		"tls":                   {Options{TLS: true}, "quorate cert --cluster-secret-file "},
		"tls, secret in values": {Options{TLS: true, OwnSecret: true, OwnAuthority: ring.PEM()}, "quorate cert > ca.pem"},
	} {
		var stderr strings.Builder
		c.o.Nodes, c.o.Port, c.o.Shards = 2, 20001, 1
		d, err := newSupervisor(c.o, t.TempDir(), "/nonexistent", &stderr, &stderr)
		if err != nil {
			t.Fatal(err)
		}
		d.printTrust()
		scheme := "http://"
		if c.told != "" {
			scheme = "https://"
		}
		secure := slices.Contains(d.cluster.Args(2), "--tls")
		if secure != (c.told != "") || (d.trust != nil) != secure || !strings.Contains(stderr.String(), c.told) || (stderr.String() == "") == secure {
			t.Errorf("%s: --tls %t, trust %t, says %q", name, secure, d.trust != nil, stderr.String())
		}
		if row, all := d.rows(1)[0], d.cluster.Endpoints(); row.HTTP != all[0] || !strings.HasPrefix(all[1], scheme) {
			t.Errorf("%s: %s, %v", name, row.HTTP, all)
		}
	}
}

// Other users can see the command lines of the nodes.
func TestNodesGetSecretsInFiles(t *testing.T) {
	dir := t.TempDir()
	d, err := newSupervisor(Options{Nodes: 2, Port: 20001, Shards: 1, Auth: true}, dir, "/nonexistent", io.Discard, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	line := strings.Join(d.cluster.Args(2), " ")
	if strings.Contains(line, "qsec1_") || !strings.Contains(line, "--auth --root-token-file "+filepath.Join(dir, tokenFile)) {
		t.Error(line)
	}
}
