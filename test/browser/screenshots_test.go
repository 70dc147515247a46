package browser

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/harness"
)

// TestScreenshots makes the pictures for the documentation in the folder QUORATE_SCREENSHOTS.
// scripts/screenshots.sh runs it.
func TestScreenshots(t *testing.T) {
	dir := os.Getenv("QUORATE_SCREENSHOTS")
	if dir == "" {
		t.Skip("QUORATE_SCREENSHOTS is not set")
	}
	c := harness.Start(t, harness.Shape{Nodes: 5, Shards: shards, NodeArgs: func(_ *harness.Cluster, i int) []string {
		node := localcluster.Name(i)
		return []string{"--start-command", "quorate dev start-node " + node, "--stop-command", "quorate dev kill-node " + node}
	}})
	for _, key := range []string{"config/theme", "greeting", "order/1001", "order/1002", "session/42", "stock/7", "user/ada", "user/grace"} {
		harness.MustDo(t, http.MethodPut, c.Endpoint(1)+"/v1/kv/"+key, "value of "+key, limit)
	}
	c.WaitSettled(t)
	harness.Run(t, "backup", t.TempDir(), "--endpoint", c.Endpoint(1))
	p := open(t, c.Endpoints(), "/", chromedp.EmulateViewport(1280, 1080))
	shoot := func(name string) {
		t.Helper()
		ctx, cancel := deadline(p)
		defer cancel()
		picture, err := chromedp.Run(ctx, chromedp.CaptureScreenshot())
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	p.until("a healthy cluster", func(v view) bool { return v.held(shards, 2) })
	p.do(button("Start the pulse"))
	beats := func(n int) {
		n += p.sent("pulse")
		p.until("pulse", func(view) bool {
			for range 5 { // a shard that is busy
				_, _ = harness.Do(t.Context(), http.MethodGet, c.Endpoint(1)+"/v1/kv/stock/7", "", limit)
			}
			return p.sent("pulse") >= n
		})
	}
	beats(300)
	beats(300)
	shoot("console")
	if err := c.Kill(3); err != nil {
		t.Fatal(err)
	}
	p.until("node3 is gone", func(v view) bool {
		return strings.HasPrefix(v.Title, "node3 stopped answering. Everything is still served.") && strings.Contains(v.Todo, "Start node3")
	})
	beats(80)
	shoot("console-failure")
}
