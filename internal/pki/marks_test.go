package pki

import (
	"os"
	"path/filepath"
	"testing"
)

// Editors on Windows begin a file with a byte-order mark.
func TestFilesWithAByteOrderMark(t *testing.T) {
	marked := func(text []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, append([]byte("\uFEFF"), text...), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	if got, err := ReadSecrets(marked([]byte(fixed().Reveal() + "\r\n"))); err != nil || len(got) != 1 || got[0] != fixed() {
		t.Errorf("secrets: %v, %v", got, err)
	}
	ca := newIssuer(t, "ca", nil)
	cert := ca.issue(t, named("127.0.0.1"))
	if _, _, err := readKeyPair(marked(certPEM(cert.Certificate...)), marked(keyPEM(t, cert.PrivateKey))); err != nil {
		t.Errorf("key pair: %v", err)
	}
	if got, _, err := readAuthorities(marked(certPEM(ca.cert.Raw))); err != nil || len(got) != 1 {
		t.Errorf("authorities: %d, %v", len(got), err)
	}
	if _, _, err := readPool(marked(certPEM(ca.cert.Raw))); err != nil {
		t.Errorf("authorities of clients: %v", err)
	}
}
