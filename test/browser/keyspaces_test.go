package browser

import (
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// TestKeyspaces shows a keyspace's figures, and saves a key without detaching it from its lease.
func TestKeyspaces(t *testing.T) {
	c, ctx := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}), t.Context()
	db := c.Admin()
	if _, err := db.SetKeyspace(ctx, "app", client.KeyspaceOrder{}); err != nil {
		t.Fatal(err)
	}
	lease, err := db.GrantLease(ctx, "app", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.Put(ctx, "app/a", []byte("1"), client.PutOptions{Lease: lease.ID}); err != nil {
		t.Fatal(err)
	}
	p := open(t, c.Endpoints(), "/")
	shows := func(text string) {
		p.until(text, func(view) bool {
			return strings.Contains(value[string](p, `document.getElementById('keyspaces').innerText`), text)
		})
	}
	shows("Keyspace app: keys under app/; revision 2, 6 B of 2.0 GiB used, 1 lease")
	p.do(chromedp.SendKeys("#find", "app/a\r"), chromedp.SendKeys("#value", "2"), button("Save"))
	shows("revision 3")
	if item, err := db.Get(ctx, "app/a", client.ReadOptions{}); err != nil || item.Lease != lease.ID {
		t.Errorf("%+v, %v", item, err)
	}
}
