package browser

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/test/harness"
)

// TestHealthyView holds the figures, a copied command and the events to what a cluster does.
func TestHealthyView(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 4, Shards: 2})
	p := open(t, c.Endpoints(), "/")
	p.until("no backup", func(v view) bool { return strings.Contains(v.Figures, "Last backup none") })
	if done := harness.Run(t, "backup", t.TempDir(), "--endpoint", c.Endpoint(1)); done.Code != 0 {
		t.Fatalf("%+v", done)
	}
	figures := regexp.MustCompile(`^Per second [\d.,]+ reads [\d.,]*[1-9][\d.,]* writes Latency at node\d [\d.]+ m?s median 99% within [\d.]+ m?s ` +
		`Free disk [\d.]+ [KMGT]iB least, on node\d.* Release \S+ level \d+ Last backup \d+ (s|min) ago`)
	p.until("all figures", func(v view) bool {
		harness.MustDo(t, http.MethodPut, c.Endpoint(1)+"/v1/kv/busy", "1", limit)
		return figures.MatchString(v.Figures)
	})
	p.do(chromedp.Click("#vitals summary"))
	p.until("the figures of each machine", func(view) bool {
		cells := value[[]string](p, `[...document.querySelectorAll('#vitals tbody tr > *')].filter(e => e.checkVisibility()).map(e => e.textContent)`)
		return len(cells) == 4*9 && !slices.Contains(cells, "–")
	})

	value[bool](p, `!!(navigator.clipboard.writeText = async text => { window.copied = text; })`)
	p.do(chromedp.Click("#racks tbody th button"))
	p.until("a copied command", func(view) bool {
		copied := value[string](p, `document.querySelector('.commands li:last-child .copy-it')?.click(), window.copied ?? ''`)
		command, endpoint, _ := strings.Cut(copied, " --endpoint ")
		return strings.HasPrefix(command, "quorate shards split ") && slices.Contains(c.Endpoints(), endpoint)
	})

	if done := harness.Run(t, "nodes", "remove", "node4", "--endpoint", c.Endpoint(1)); done.Code != 0 {
		t.Fatalf("%+v", done)
	}
	p.until("node4 has left", func(v view) bool { return len(v.Machines) == 3 })
	p.do(chromedp.Reload())
	p.until("events name node4", func(v view) bool {
		return strings.Contains(v.Story, "node4 was taken out of the cluster") && strings.Contains(v.Story, "node4 joined") && !strings.Contains(v.Story, "a machine")
	})
}
