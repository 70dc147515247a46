//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/test/harness"
)

// A certificate with half of its life left is not reported; with a twelfth left it is.
const half, twelfth = harness.CertLife / 2, harness.CertLife / 12

// TestCertificatesOfOnesOwn runs a cluster on certificates by an authority and replaces
// all of them and the authority under load: no request fails, and connections by what
// was there before end.
func TestCertificatesOfOnesOwn(t *testing.T) {
	t.Parallel()
	f, old, next := harness.CertFiles{Dir: t.TempDir()}, harness.NewAuthority(t, "old", half), harness.NewAuthority(t, "next", half)
	nodes := []string{"1", "2", "3"}
	for _, node := range nodes {
		f.Trust(t, node, old)
		f.Issue(t, node, "quorate://prod/node", old, half)
	}
	c := harness.Describe(t, harness.Shape{Nodes: 3, Shards: 1, Plain: true, NodeArgs: func(_ *harness.Cluster, i int) []string { return f.Args(nodes[i-1]) }})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	c.WaitReady(t)
	load := startCallers(t, c)
	changed := func(times int) { waitChanged(t, c, true, "certificates for the peer port changed", times) }
	for _, node := range nodes {
		f.Trust(t, node, old, next)
	}
	changed(1)
	for _, node := range nodes {
		f.Issue(t, node, "quorate://prod/node", next, half)
	}
	changed(2)
	for _, node := range nodes {
		f.Trust(t, node, next)
	}
	changed(3)
	waitReplaced(t, c, 2)
	load.end(t)

	end := f.Issue(t, "1", "quorate://prod/node", next, twelfth)
	harness.Eventually(t, "node 1 has seen that its certificate ends", func(ctx context.Context) error {
		a, err := harness.Do(ctx, http.MethodGet, c.Endpoint(1)+"/metrics", "", limit)
		if want := metricOfEnd("peer-cert", end); err == nil && !strings.Contains(a.Body, want) {
			err = fmt.Errorf("no %s", want)
		}
		return err
	})
	for i := 1; i <= 2; i++ {
		harness.Eventually(t, "every node reports it", func(context.Context) error {
			f := harness.Run(t, "problems", "--endpoint", c.Endpoint(i))
			if !strings.Contains(f.Stdout, "node node1's") || !strings.Contains(f.Stdout, "expires at "+end.UTC().Format(time.RFC3339)) {
				return fmt.Errorf("node %d: %+v", i, f)
			}
			return nil
		})
	}
}

// metricOfEnd returns the line of the metric for a certificate's expiry.
func metricOfEnd(use string, end time.Time) string {
	return fmt.Sprintf("\nquorate_certificate_not_after_timestamp_seconds{certificate=%q} %s\n", use, strconv.FormatFloat(float64(end.Unix()), 'g', -1, 64))
}

// TestCertificatesForClients: a node with certificate files for HTTPS and an authority for
// client certificates reports when each of them expires.
func TestCertificatesForClients(t *testing.T) {
	t.Parallel()
	f, o, port := harness.CertFiles{Dir: t.TempDir()}, harness.NewAuthority(t, "operator", twelfth), harness.FreePorts(t, 2, 0)
	f.Trust(t, "x", o)
	f.Issue(t, "x", "quorate://any/web", o, twelfth)
	f.Issue(t, "me", "quorate://any/client", o, half)
	n := startAlone(t, "--data-dir", filepath.Join(f.Dir, "data"), "--replication-factor", "1",
		"--tls-cert", f.Path("x", "cert"), "--tls-key", f.Path("x", "key"), "--tls-ca", f.Path("x", "ca"),
		"--http-listen", fmt.Sprintf("127.0.0.1:%d", port), "--peer-listen", fmt.Sprintf("127.0.0.1:%d", port+1))
	args := []string{"problems", "--endpoint", fmt.Sprintf("https://127.0.0.1:%d", port),
		"--ca-file", f.Path("x", "ca"), "--cert-file", f.Path("me", "cert"), "--key-file", f.Path("me", "key")}
	harness.Eventually(t, "problems tell of both", func(context.Context) error {
		got := harness.Run(t, args...)
		for _, what := range []string{"certificate for clients", "authority for client certificates"} {
			if !strings.Contains(got.Stdout, what) {
				return fmt.Errorf("no %s in %+v\n%s", what, got, n.said())
			}
		}
		return nil
	})
}

// TestPeerFilesThatCannotBeUsed: a node refuses to start with unusable files, and explains why.
func TestPeerFilesThatCannotBeUsed(t *testing.T) {
	t.Parallel()
	f, o := harness.CertFiles{Dir: t.TempDir()}, harness.NewAuthority(t, "operator", half)
	for words, name := range map[string]string{
		"is for a client, not for a node": "quorate://prod/client",
		"is not of the form":              "quorate://prod",
		"this node's certificate is for":  "quorate://prod/node/0000000000000007",
	} {
		f.Trust(t, "x", o)
		f.Issue(t, "x", name, o, half)
		args := append([]string{"serve", "--data-dir", t.TempDir(), "--http-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"}, f.Args("x")...)
		got := harness.Run(t, args...)
		if got.Code != 1 || !strings.Contains(got.Stderr, words) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
