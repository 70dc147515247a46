package browser

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/test/harness"
)

// application uses the node in its address in several ways, and shows what became of each.
const application = `<!doctype html><script type="module">
import { Client } from "./index.js";
const node = location.hash.slice(1), allowed = location.search === "?allowed";
const db = new Client([node, node], { timeout: allowed ? "1m" : 500 }), key = location.port;
const steps = {
  async keys() {
    const version = await db.put(key, "a", { ifAbsent: true, contentType: "text/x", ttl: "1h" });
    const item = await db.get(key), refusal = await db.put(key, "b", { ifMatch: version + 1n }).catch(e => e);
    return item.version === version && item.expires > new Date() && refusal.version === version;
  },
  lock: () => db.withLock("lock", {}, async lock => (await lock.txn({ then: [{ op: "add", key: "n", delta: 1 }] })).succeeded),
  async watch() {
    for await (const { changes } of db.watch({ key, initial: true })) {
      if (changes[0]?.initial) await db.delete(key);
      else if (changes.length) return changes[0].type;
    }
  },
  events: () => new Promise((resolve, reject) => {
    const source = new EventSource(node + "/v1/watch?key=n&initial=true");
    source.onmessage = message => resolve(JSON.parse(message.data).type, source.close());
    source.onerror = () => reject(new Error(), source.close());
  }),
  blind: () => fetch(node + "/v1/kv/blind" + key + "?op=add&delta=1", { method: "POST", mode: "no-cors" }).then(() => "sent", () => "sent"),
  nodes: () => fetch(node + "/v1/nodes").then(response => response.status),
};
const results = [];
for (const [name, step] of Object.entries(steps)) results.push(name + "=" + await step().catch(e => e.name));
document.title = results.join(" ");
</script>`

// TestPagesOfOtherOrigins loads the JavaScript client from an origin that the node allows, and from
// one that it does not.
func TestPagesOfOtherOrigins(t *testing.T) {
	if _, err := exec.LookPath("tsc"); err != nil {
		sample.Unavailable(t, "%v", err)
	}
	site := t.TempDir()
	if out, err := exec.Command("tsc", "-p", "../../clients/js", "--outDir", site).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if err := os.WriteFile(filepath.Join(site, "index.html"), []byte(application), 0o644); err != nil {
		t.Fatal(err)
	}
	allowed, other := httptest.NewServer(http.FileServer(http.Dir(site))), httptest.NewServer(http.FileServer(http.Dir(site)))
	defer allowed.Close()
	defer other.Close()
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1, Args: []string{"--allow-origin", allowed.URL}})

	for address, want := range map[string]string{
		allowed.URL + "/?allowed": "keys=true lock=true watch=delete events=snapshot blind=sent nodes=TypeError",
		other.URL:                 "keys=OutcomeUnknown lock=OutcomeUnknown watch=Unavailable events=Error blind=sent nodes=TypeError",
	} {
		// Not with open, for which a blocked request is a failure.
		ctx, end := chromedp.NewContext(chromium, chromedp.WithNewBrowserContext())
		defer end()
		if err := chromedp.Do(ctx, chromedp.Navigate(address+"#"+c.Endpoint(1))); err != nil {
			t.Fatal(err)
		}
		var got string
		harness.Eventually(t, "the page has finished", func(context.Context) error {
			if got = value[string](&page{t: t, ctx: ctx}, "document.title"); got == "" {
				return fmt.Errorf("%s has no title", address)
			}
			return nil
		})
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", address, got, want)
		}
	}
	port := other.URL[strings.LastIndex(other.URL, ":")+1:]
	for _, key := range []string{port, "blind" + port} {
		if _, err := c.Admin().Get(t.Context(), key, client.ReadOptions{}); !client.IsNotFound(err) {
			t.Errorf("the other origin has written %s: %v", key, err)
		}
	}
}
