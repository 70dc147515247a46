package browser

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/test/harness"
)

// media sets the preferences of a user.
func media(preferences ...string) action {
	p := emulation.SetEmulatedMediaParams{}
	for i := 0; i < len(preferences); i += 2 {
		p.Features = append(p.Features, &emulation.MediaFeature{Name: preferences[i], Value: preferences[i+1]})
	}
	return order(emulation.SetEmulatedMedia, p)
}

// TestStory plays the recording, which the page does without asking the cluster.
func TestStory(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	p := open(t, c.Endpoints(), "/")
	p.do(button("Watch what happens when a machine stops"))
	for _, chapter := range []struct{ button, title string }{
		{"Healthy", "All data is served, and every copy is in place."},
		{"Others take over", "node3 stopped answering. Everything is still served."},
		{"It comes back", "All data is served"},
	} {
		p.do(button(chapter.button))
		p.until(chapter.button, func(v view) bool {
			return strings.HasPrefix(v.Title, chapter.title) && len(v.Machines) == 5 && v.Served == "A recording, not your cluster"
		})
	}
	p.do(button("Back to your cluster"))
	p.until("the cluster", func(v view) bool { return v.Served == "Connected to node1" })

}

// TestLooks holds a still of the story, in which a machine is gone and copies are made, to what
// users need: their colours, their widths, no motion.
func TestLooks(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	p := open(t, c.Endpoints(), "/?story&t=21")
	p.until("the story", func(v view) bool { return len(v.Rows) == 8 })
	checkLooks(t, p)
}

// checkLooks shows a page in both colour schemes and at three widths.
func checkLooks(t *testing.T, p *page) {
	colours := map[string]bool{}
	for _, scheme := range []string{"light", "dark"} {
		for _, width := range []int64{360, 800, 1920} {
			p.do(media("prefers-color-scheme", scheme, "prefers-reduced-motion", "reduce"), chromedp.EmulateViewport(width, 800))
			harness.Eventually(t, "the page fits", func(context.Context) error { // it is laid out anew
				if wide := value[int64](p, `document.documentElement.scrollWidth`); wide > width {
					return fmt.Errorf("%s, %d pixels: the page is %d wide", scheme, width, wide)
				}
				return nil
			})
			if moving := value[int](p, `document.getAnimations().length`); moving > 0 {
				t.Errorf("%s, %d pixels: %d animations, which the user does not want", scheme, width, moving)
			}
			if got := value[float64](p, contrast); got < 4.5 {
				t.Errorf("%s, %d pixels: the contrast of a text is %.1f", scheme, width, got)
			}
		}
		colours[value[string](p, `getComputedStyle(document.body).backgroundColor`)] = true
	}
	if len(colours) != 2 {
		t.Errorf("light and dark are the same: %v", colours)
	}
}

// contrast computes the least contrast of a text with the colour behind it, as WCAG defines it.
const contrast = `(() => {
	const numbers = colour => colour.match(/[\d.]+/g).map(Number);
	const light = colour => numbers(colour).slice(0, 3).map(v => (v /= 255) <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4)
		.reduce((sum, v, i) => sum + v * [.2126, .7152, .0722][i], 0);
	const behind = e => { for (; e; e = e.parentElement) { const c = getComputedStyle(e).backgroundColor; if (numbers(c)[3] !== 0) return c; } return 'rgb(255, 255, 255)'; };
	let least = 21;
	for (const e of document.querySelectorAll('body *')) {
		if (![...e.childNodes].some(n => n.nodeType === 3 && n.data.trim()) || !e.checkVisibility() || e.closest('.sr, .fill')) continue;
		const [a, b] = [light(getComputedStyle(e).color), light(behind(e))];
		least = Math.min(least, (Math.max(a, b) + .05) / (Math.min(a, b) + .05));
	}
	return least;
})()`
