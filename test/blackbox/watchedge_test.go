//go:build blackbox

package blackbox

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// firstEvent returns the first event of a watch.
func firstEvent(t *testing.T, c *harness.Cluster, w client.Watch) (client.WatchEvent, error) {
	ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
	defer cancel()
	for e, err := range c.Client(t, client.Config{}).Watch(ctx, w) {
		return e, err
	}
	panic("a watch ends with an error")
}

// TestCursorOfAnotherCluster takes cursors from one cluster to another, as happens after a cluster was
// rebuilt from a backup.
func TestCursorOfAnotherCluster(t *testing.T) {
	t.Parallel()
	cursor := func(c *harness.Cluster) client.Watch {
		e, err := firstEvent(t, c, client.Watch{})
		if err != nil || e.Cluster == "" {
			t.Fatalf("%+v, %v", e, err)
		}
		return client.Watch{Since: e.Version, Cluster: e.Cluster}
	}
	lost := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	early := cursor(lost)
	harness.Eventually(t, "the clock passes the cursor", func(context.Context) error {
		if early.Since.Time().After(time.Now()) {
			return fmt.Errorf("%s is ahead", early.Since)
		}
		return nil
	})
	rebuilt := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	if _, err := lost.Admin().Put(t.Context(), "k", nil, client.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	for name, w := range map[string]client.Watch{"a bare version": {Since: early.Since}, "a later cursor": cursor(lost)} {
		if _, err := firstEvent(t, lost, w); err != nil {
			t.Errorf("%s at its own cluster: %v", name, err)
		}
		if _, err := firstEvent(t, rebuilt, w); client.CodeOf(err) != kv.CodeCursorExpired {
			t.Errorf("%s: %v", name, err)
		}
		w.Initial = true
		if e, err := firstEvent(t, rebuilt, w); e.Type != client.EventSnapshot {
			t.Errorf("%s with Initial: %+v, %v", name, e, err)
		}
	}
	if _, err := firstEvent(t, rebuilt, client.Watch{Since: 1}); err != nil {
		t.Errorf("all changes: %v", err)
	}
}

// TestWatchThroughNginx has an nginx with default settings in front of a node.
func TestWatchThroughNginx(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("nginx"); err != nil {
		sample.Unavailable(t, "%v", err)
	}
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	dir, address := t.TempDir(), fmt.Sprint("127.0.0.1:", harness.FreePorts(t, 1, 0))
	config := fmt.Sprintf(`daemon off; master_process off; pid pid; events {}
http {
	access_log off; client_body_temp_path b; proxy_temp_path p; fastcgi_temp_path f; uwsgi_temp_path u; scgi_temp_path s;
	server { listen %s; location / { proxy_pass %s; } }
}`, address, c.Endpoint(1))
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
	nginx := exec.CommandContext(ctx, "nginx", "-p", dir, "-e", "stderr", "-c", "nginx.conf")
	if err := nginx.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		cancel()
		_ = nginx.Wait() // killed
	}()
	for _, accept := range []string{"application/x-ndjson", "text/event-stream"} {
		var resp *http.Response
		harness.Eventually(t, "nginx answers", func(context.Context) error {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/v1/watch", nil)
			if err == nil {
				req.Header.Set("Accept", accept)
				resp, err = http.DefaultClient.Do(req)
			}
			return err
		})
		defer resp.Body.Close()
		if _, err := c.Admin().Put(ctx, "through", nil, client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(resp.Body); !strings.Contains(lines.Text(), `"through"`); {
			if !lines.Scan() {
				t.Fatalf("%s: %s without the change: %v", accept, resp.Status, lines.Err())
			}
		}
	}
}
