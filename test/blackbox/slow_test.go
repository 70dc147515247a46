//go:build blackbox

package blackbox

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestWhyItIsSlow follows an operator through one cluster, in which every request counts as slow.
func TestWhyItIsSlow(t *testing.T) {
	t.Parallel()
	var traced atomic.Bool
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/v1/traces" && bytes.Contains(body, []byte("quorate.request_id")) {
			traced.Store(true)
		}
	}))
	t.Cleanup(collector.Close)
	g := startGuarded(t, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT="+collector.URL+"/v1/traces", "OTEL_BSP_SCHEDULE_DELAY=100")
	g.quorate(t, 1, "config", "set", "slow_threshold=1us")

	t.Run("explain", g.explainsAPut)
	t.Run("deleted keys", g.namesDeletedKeys)
	harness.Eventually(t, "a trace", func(context.Context) error {
		if !traced.Load() {
			return errors.New("the collector has no span")
		}
		return nil
	})
	t.Run("bundle", g.writesABundle)
}

// quorate runs a command at a node with the root token, and returns its output if it succeeds.
func (g *guarded) quorate(t *testing.T, node int, args ...string) harness.Finished {
	t.Helper()
	done := harness.Run(t, append(args, "--endpoint", g.Endpoint(node), "--token-file", g.rootFile)...)
	if done.Code != 0 {
		t.Fatalf("quorate %v: %+v", args, done)
	}
	return done
}

// explainsAPut writes through every node, so that two of them forward.
func (g *guarded) explainsAPut(t *testing.T) {
	forwarded := 0
	for node := 1; node <= g.Size; node++ {
		harness.Eventually(t, "a put in the list", func(context.Context) error {
			told := g.quorate(t, node, "put", "private-key\x1b[2J", "private-value", "--explain").Stderr
			ids := regexp.MustCompile(`request ([0-9a-f]{16}) took`).FindAllStringSubmatch(told, -1)
			if len(ids) == 0 || !strings.Contains(told, "disk to sync") {
				return fmt.Errorf("--explain printed: %s", told)
			}
			id := ids[len(ids)-1][1]
			listed := g.quorate(t, node%g.Size+1, "slow").Stdout
			if !strings.Contains(listed, id) || !strings.Contains(listed, `"private-key\x1b[2J"`) || len(g.Grep(node, id)) == 0 {
				return fmt.Errorf("request %s is not in the node's log, or not in:\n%s", id, listed)
			}
			if strings.Contains(g.quorate(t, node, "slow", id).Stdout, "forward") {
				forwarded++
			}
			return nil
		})
	}
	if forwarded == 0 {
		t.Error("no put names the phase forward")
	}
}

// namesDeletedKeys tries new ranges until the machine has kept no scan waiting for something else.
func (g *guarded) namesDeletedKeys(t *testing.T) {
	c, round := g.as(t, 1, g.root), 0
	harness.Eventually(t, "the cause", func(context.Context) error {
		round++
		prefix := fmt.Sprintf("queue%d/", round)
		for batch := range 10 {
			ops := make([]client.Op, kv.OpsMax)
			for i := range ops {
				ops[i] = client.Op{Kind: client.OpPut, Key: fmt.Sprint(prefix, batch, "/", i)}
			}
			if _, err := c.Batch(t.Context(), ops); err != nil {
				return err
			}
		}
		if _, err := c.DeletePrefix(t.Context(), prefix); err != nil {
			return err
		}
		g.quorate(t, 1, "scan", prefix)
		var list []client.SlowRequest
		if err := json.Unmarshal([]byte(g.quorate(t, 2, "slow", "-o", "json").Stdout), &list); err != nil {
			return err
		}
		if !slices.ContainsFunc(list, func(r client.SlowRequest) bool { return r.Op == "scan" && r.Phase == "deleted" && r.TokenName != "" }) {
			return fmt.Errorf("the latest request: %+v", list[max(len(list)-1, 0):])
		}
		return nil
	})
}

func (g *guarded) writesABundle(t *testing.T) {
	g.quorate(t, 1, "rules", "set", "eu", "--prefix", "private-prefix/", "--copies", "3")
	if err := g.Kill(3); err != nil {
		t.Fatal(err)
	}
	secret, err := os.ReadFile(filepath.Join(g.DataDir, "cluster.secret"))
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []bool{false, true} {
		var all string
		harness.Eventually(t, "a bundle that lacks only the dead node", func(context.Context) error {
			path := filepath.Join(t.TempDir(), "bundle.tar.gz")
			told := g.quorate(t, 1, "debug", "bundle", path, "--cpu-seconds", "1", fmt.Sprint("--include-keys=", keys)).Stderr
			all = unpack(t, path)
			if n := strings.Count(told, "missing: nodes/"+localcluster.Name(3)); n != 4 || n != strings.Count(told, "missing: ") {
				return errors.New(told)
			}
			return nil
		})
		for text, want := range map[string]bool{
			"private-key": keys, "private-prefix": keys, "private-value": false,
			g.root[len(g.root)-12:]: false, string(bytes.TrimSpace(secret)): false,
			"slow_threshold": true, "quorate_operations_total": true, "runtime.gopark": true,
			"file missing.txt": true, "/cpu.pprof": true,
		} {
			if strings.Contains(all, text) != want {
				t.Errorf("with keys %t: has %q: %t", keys, text, !want)
			}
		}
	}
}

// unpack returns the names and the contents of a bundle's files. It decompresses profiles.
func unpack(t *testing.T, path string) string {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	packed, err := os.ReadFile(path)
	must(err)
	zip, err := gzip.NewReader(bytes.NewReader(packed))
	must(err)
	var all strings.Builder
	for archive := tar.NewReader(zip); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return all.String()
		}
		must(err)
		var content io.Reader = archive
		if strings.HasSuffix(header.Name, ".pprof") {
			content, err = gzip.NewReader(archive)
			must(err)
		}
		fmt.Fprintf(&all, "\nfile %s\n", strings.TrimPrefix(header.Name, "quorate-bundle/"))
		_, err = io.Copy(&all, content)
		must(err)
	}
}
