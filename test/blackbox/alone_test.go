//go:build blackbox

package blackbox

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// alone is a single node that a test starts.
type alone struct {
	mu  sync.Mutex
	log bytes.Buffer
}

// Write records its log.
func (a *alone) Write(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.Write(p)
}

func (a *alone) said() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.String()
}

// startAlone starts `quorate serve`, which ends when the test does.
func startAlone(t *testing.T, args ...string) *alone {
	t.Helper()
	a := &alone{}
	cmd := exec.Command(harness.Binary(t), append([]string{"serve"}, args...)...)
	cmd.Stderr = a
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	harness.Eventually(t, "the node listens", func(context.Context) error {
		conn, err := net.Dial("tcp", args[slices.Index(args, "--http-listen")+1])
		if err != nil {
			return fmt.Errorf("%w\n%s", err, a.said())
		}
		return conn.Close()
	})
	return a
}

// secured is a single node that requires tokens.
type secured struct {
	endpoint string
	token    string // root token
	ca       string // file with the authority of its certificate
}

// startSecured starts a secured node and returns when it serves, over HTTP or HTTPS.
func startSecured(t *testing.T, https bool) secured {
	t.Helper()
	dir, port := t.TempDir(), harness.FreePorts(t, 2, 0)
	secret, root := filepath.Join(dir, "secret"), filepath.Join(dir, "root")
	n := secured{endpoint: fmt.Sprintf("http://127.0.0.1:%d", port), ca: filepath.Join(dir, "ca.pem")}
	if f := harness.Run(t, "secret", "new", "--out", secret); f.Code != 0 {
		t.Fatalf("%+v", f)
	}
	printed := harness.Run(t, "cert", "--cluster-secret-file", secret)
	if err := os.WriteFile(n.ca, []byte(printed.Stdout), 0o600); err != nil || printed.Code != 0 {
		t.Fatalf("%+v, %v", printed, err)
	}
	args := []string{"--data-dir", filepath.Join(dir, "data"), "--cluster-secret-file", secret, "--replication-factor", "1",
		"--auth", "--root-token-file", root,
		"--http-listen", fmt.Sprintf("127.0.0.1:%d", port), "--peer-listen", fmt.Sprintf("127.0.0.1:%d", port+1)}
	cfg := client.Config{Timeout: kv.RequestTimeoutMax}
	if https {
		args = append(args, "--tls")
		n.endpoint = "https" + strings.TrimPrefix(n.endpoint, "http")
		var err error
		if cfg.TLS, err = client.TrustCAFile(n.ca); err != nil {
			t.Fatal(err)
		}
	}
	startAlone(t, args...)
	harness.Eventually(t, "node with tokens ready", func(ctx context.Context) error {
		b, err := os.ReadFile(root)
		if err != nil {
			return err
		}
		n.token = strings.TrimSpace(string(b))
		cfg.Endpoints, cfg.Token = []string{n.endpoint}, n.token
		c, err := client.New(cfg)
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Put(ctx, "ready", nil, client.PutOptions{})
		return err
	})
	return n
}
