package browser

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

var servedReads = regexp.MustCompile(`(?m)^quorate_shard_served_reads_total\S+ (\S+)$`)

// TestLoad writes one key of a cluster with more shards than the board shows.
func TestLoad(t *testing.T) {
	const shards = 30
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: shards})
	c.Configure(t, client.ConfigChange{SlowThreshold: new(client.Duration(time.Microsecond))})
	node := c.Endpoint(1)
	write := func() {
		for range 10 {
			harness.MustDo(t, http.MethodPut, node+"/v1/kv/orders/1", "x", limit)
		}
	}
	reads := func() (sum int) {
		for _, m := range servedReads.FindAllStringSubmatch(harness.MustDo(t, http.MethodGet, node+"/metrics", "", limit).Body, -1) {
			n, _ := strconv.Atoi(m[1])
			sum += n
		}
		return sum
	}
	harness.Eventually(t, "a point of the history", func(context.Context) error {
		if write(); !strings.Contains(harness.MustDo(t, http.MethodGet, node+"/v1/history", "", limit).Body, "p50_ms") {
			return errors.New("there is none with requests")
		}
		return nil
	})

	p := open(t, c.Endpoints(), "/")
	p.until("graphs", func(v view) bool { return strings.Contains(v.Graphs, "Figures at") })
	if path := value[string](p, `document.querySelector('#graphs path.second').getAttribute('d')`); path == "" {
		t.Error("the graph of writes is empty")
	}
	p.until("the keys and the shards", func(v view) bool { return v.Keys == "orders/" && strings.Contains(v.Shards, "1 to 10 of 30") })
	before, beats := reads(), p.sent("/v1/nodes")
	p.until("the busy shard, the hot key and its slow requests", func(v view) bool {
		write()
		return p.sent("/v1/nodes") > beats+3 && strings.Contains(v.Hot, "orders/1") && strings.Contains(v.Slow, "put orders/1Mostly ") &&
			value[int](p, `document.querySelectorAll('#racks mark:not([hidden])').length`) == 1
	})
	if more := reads() - before; before == 0 || more > shards { // a change of the leader may cost one list
		t.Errorf("the page read %d times for its list of keys, and %d times after that", before, more)
	}
	checkLooks(t, p)

	p.do(chromedp.SendKeys("#find-shard", "orders/1"))
	p.until("the shard of the key", func(v view) bool { return strings.Contains(v.Shards, "busy") && strings.Contains(v.Shards, "1 shard") })
	p.until("the hot key opens", func(v view) bool {
		write()
		value[bool](p, `document.querySelector('#hot a')?.click(), true`)
		return strings.Contains(v.Keys, "Lives on")
	})
}
