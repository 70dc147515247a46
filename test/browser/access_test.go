package browser

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/quorate-db/quorate/test/harness"
)

// TestTokenOverHTTPS opens a cluster that needs tokens, over HTTPS, and stops the node that
// served the page.
func TestTokenOverHTTPS(t *testing.T) {
	file := filepath.Join(t.TempDir(), "root")
	c := harness.Describe(t, harness.Shape{Nodes: 3, Shards: shards, Args: []string{"--tls", "--auth", "--root-token-file", file}})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	token := ""
	harness.Eventually(t, "root token", func(context.Context) error {
		text, err := os.ReadFile(file)
		token = strings.TrimSpace(string(text))
		return err
	})
	var nodes []string
	for _, endpoint := range c.Endpoints() {
		nodes = append(nodes, strings.Replace(endpoint, "http://", "https://", 1))
	}
	// The page may talk to the nodes that its server knew when it was loaded.
	tester := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	harness.Eventually(t, "node1 knows the others", func(context.Context) error {
		resp, err := tester.Get(nodes[0] + "/ui/")
		if err != nil {
			return err
		}
		policy := resp.Header.Get("Content-Security-Policy")
		for _, node := range nodes[1:] {
			if !strings.Contains(policy, node) {
				err = fmt.Errorf("%s is not in %q", node, policy)
			}
		}
		return errors.Join(err, resp.Body.Close())
	})

	p := open(t, nodes, "/")
	p.until("a question for a token", func(v view) bool { return v.Title == "This cluster needs a token." && len(v.Rows) == 0 })
	p.do(chromedp.SendKeys("#gate input", "qrt_wrong"+kb.Enter))
	p.until("a refusal", func(v view) bool { return v.Title == "This token is not valid." })
	p.do(chromedp.SendKeys("#gate input", token+kb.Enter))
	p.until("a healthy cluster", whole)
	p.do(button("Start the pulse"))
	p.until("pulse", func(v view) bool { return strings.Contains(v.Pulse, "none failed") })

	if err := c.Kill(1); err != nil {
		t.Fatal(err)
	}
	p.until("another node serves the page", func(v view) bool {
		return strings.HasPrefix(v.Title, "node1 stopped answering. Everything is still served.") && v.held(shards, 1) && v.Served != "Connected to node1"
	})
	if cookies := value[string](p, "document.cookie"); cookies != "" {
		t.Errorf("cookies: %s", cookies)
	}
	if p.sent(token) > 0 {
		t.Error("the token is in an address")
	}
}

// TestTokenForOnePrefix opens the console with a token that may not see the cluster.
func TestTokenForOnePrefix(t *testing.T) {
	file := filepath.Join(t.TempDir(), "root")
	c := harness.Describe(t, harness.Shape{Nodes: 1, Shards: 1, Args: []string{"--auth", "--root-token-file", file}})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	var created harness.Finished
	harness.Eventually(t, "a token", func(context.Context) error {
		created = harness.Run(t, "token", "create", "--role", "writer", "--prefix", "app/", "--endpoint", c.Endpoint(1), "--token-file", file)
		if created.Code != 0 {
			return fmt.Errorf("%+v", created)
		}
		return nil
	})
	root, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	k := &keys{page: open(t, c.Endpoints(), "/#key=app/new")}
	k.do(chromedp.SendKeys("#gate input", strings.TrimSpace(created.Stdout)+kb.Enter), chromedp.SendKeys("#value", "hello"), button("Create"))
	k.shows("Saved")
	v := k.until("its own hot key", func(v view) bool {
		for _, key := range []string{"other/secret", "app/new"} {
			_, _ = harness.DoAs(t.Context(), strings.TrimSpace(string(root)), http.MethodGet, c.Endpoint(1)+"/v1/kv/"+key, "", limit)
		}
		return strings.Contains(v.Hot, "app/new")
	})
	if v.Title != "This token allows the keys under app/" || strings.Contains(v.Hot+v.Slow, "other") {
		t.Errorf("%+v", v)
	}
	k.do(button("← app/"))
	k.shows("All keysapp/new")
	k.do(button("← All keys"))
	k.until("the token's prefixes", func(v view) bool { return v.Keys == "app/" })
	k.do(button("Change token"))
	k.until("a question for a token", func(v view) bool { return v.Title == "This cluster needs a token." })
}
