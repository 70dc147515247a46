package devcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/pki"
)

// secretFile is where the secret of a local cluster is, in its data directory.
const secretFile = "cluster.secret"

func (d *supervisor) secretPath() string { return filepath.Join(d.dir, secretFile) }

// secretArgs creates the cluster's secret if it is needed and missing, and returns the nodes'
// flags for it.
func (d *supervisor) secretArgs() ([]string, error) {
	if d.o.Insecure || d.o.OwnSecret {
		return nil, nil
	}
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return nil, err
	}
	path := d.secretPath()
	if err := pki.WriteSecret(path, pki.NewSecret()); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("cluster secret: %w", err)
	}
	return []string{"--cluster-secret-file", path}, nil
}

// tlsArgs returns the flags that make the nodes serve HTTPS, if --tls is set, and configures
// dev itself to trust them. The secret must exist.
func (d *supervisor) tlsArgs() ([]string, error) {
	if !d.o.TLS {
		return nil, nil
	}
	pem := d.o.OwnAuthority
	if !d.o.OwnSecret {
		var err error
		if pem, err = d.authorities(); err != nil {
			return nil, fmt.Errorf("cluster secret: %w", err)
		}
	}
	var err error
	d.trust, err = client.TrustCA(pem)
	return []string{"--tls"}, err
}

// authorities returns the certificate authorities of the secret in the data directory, as PEM.
func (d *supervisor) authorities() ([]byte, error) {
	secrets, err := pki.ReadSecrets(d.secretPath())
	if err != nil {
		return nil, err
	}
	ring, err := pki.NewKeyring(secrets, nil)
	if err != nil {
		return nil, err
	}
	return ring.PEM(), nil
}

// printTrust prints how clients trust the nodes, if they need to.
func (d *supervisor) printTrust() {
	if !d.o.TLS {
		return
	}
	from := ""
	if !d.o.OwnSecret {
		from = " --cluster-secret-file " + shellWords(d.secretPath())
	}
	fmt.Fprintf(d.stderr, "clients trust it with --ca-file ca.pem (curl: --cacert) or QUORATE_CA_FILE, after\n  quorate cert%s > ca.pem\n", from)
}
