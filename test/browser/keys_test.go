package browser

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/quorate-db/quorate/test/harness"
)

// keys is a page of a cluster of one node, whose keys a test changes from outside as well.
type keys struct {
	*page
	node string
}

func (k *keys) put(key, query, value string) {
	k.t.Helper()
	if a := harness.MustDo(k.t, http.MethodPut, k.node+"/v1/kv/"+key+query, value, limit); a.Status/100 != 2 {
		k.t.Fatalf("put %s: %+v", key, a)
	}
}

func (k *keys) get(key string) harness.Answer {
	k.t.Helper()
	return harness.MustDo(k.t, http.MethodGet, k.node+"/v1/kv/"+key, "", limit)
}

// find opens a key.
func (k *keys) find(key string) {
	k.t.Helper()
	k.do(chromedp.SetValue("#find", ""), chromedp.SendKeys("#find", key+kb.Enter))
	k.until(key+" is open", func(v view) bool { return strings.Contains(v.Keys, "Lives on") && strings.Contains(v.Keys, key) })
}

func (k *keys) shows(text string) {
	k.t.Helper()
	k.until(text, func(v view) bool { return strings.Contains(v.Keys, text) })
}

// press returns an action that presses and releases a key, as a keyboard does: the page can keep
// it from writing its character.
func press(key string) action {
	return chromedp.Steps(order(input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: input.DispatchKeyEventTypeKeyDown, Key: key, Text: key}),
		order(input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: input.DispatchKeyEventTypeKeyUp, Key: key}))
}

// expiry returns when the key of an answer expires.
func expiry(t *testing.T, a harness.Answer) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, a.Header.Get("Quorate-Expires"))
	if err != nil {
		t.Fatalf("%+v: %v", a, err)
	}
	return at
}

func TestKeys(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	for _, run := range []struct {
		name string
		test func(t *testing.T, k *keys)
	}{
		{"keyboard", byKeyboard}, {"conflict", changedMeanwhile}, {"expiry", expiring}, {"binary", notText}, {"live", live},
		{"pages", pages}, {"direction marks", directionMarks}, {"links", links}, {"JSON", editJSON},
	} {
		t.Run(run.name, func(t *testing.T) {
			k := &keys{open(t, c.Endpoints(), "/"), c.Endpoint(1)}
			k.until("the cluster", func(v view) bool { return v.held(1, 0) })
			run.test(t, k)
		})
	}
}

// byKeyboard creates a key without a mouse.
func byKeyboard(t *testing.T, k *keys) {
	if v := k.look(); v.Title != "Ready for your first key." {
		t.Errorf("%+v", v)
	}
	k.do(press("/"))
	k.until("focus", func(v view) bool { return v.Focus == "find" })
	k.do(chromedp.KeyEvent("user/ada" + kb.Enter))
	k.shows("Create")
	for range 20 { // to the field of the value, past what stands before it
		if k.look().Focus == "value" {
			break
		}
		k.do(chromedp.KeyEvent(kb.Tab))
	}
	k.do(chromedp.KeyEvent("Ada Lovelace"), chromedp.KeyEvent(kb.Tab))
	k.until("focus", func(v view) bool { return v.Focus == "Create" })
	k.do(chromedp.KeyEvent(kb.Enter))
	k.shows("Saved")
	if a := k.get("user/ada"); a.Body != "Ada Lovelace" {
		t.Errorf("%+v", a)
	}
	k.do(chromedp.Focus("#value"), chromedp.KeyEvent(kb.Escape))
	k.until("Escape leaves the key", func(v view) bool { return v.Focus == "find" && strings.Contains(v.Keys, "All keys") })
}

// changedMeanwhile saves a key that another client has changed after it was opened.
func changedMeanwhile(t *testing.T, k *keys) {
	k.put("shared", "", "first")
	k.find("shared")
	k.do(chromedp.SetValue("#value", "mine"))
	k.put("shared", "", "second")
	k.shows("Another client has changed this key")
	k.do(button("Save"))
	k.shows("Nothing was overwritten")
	if a := k.get("shared"); a.Body != "second" {
		t.Errorf("%+v", a)
	}
	k.do(button("Show what is there now"))
	k.until("the new value", func(view) bool {
		return value[string](k.page, `document.querySelector('#value')?.value ?? ''`) == "second"
	})
}

// live changes keys while the page shows them.
func live(t *testing.T, k *keys) {
	k.put("live/a", "", "1")
	k.do(chromedp.SetValue("#find", ""), chromedp.SendKeys("#find", "live/"))
	k.shows("live/a")
	k.put("live/b", "", "1")
	k.shows("live/b")
	k.find("live/a")
	k.put("live/a", "", "2")
	k.shows("Another client has changed this key")
	k.do(button("Show what is there now"))
	k.until("the new value", func(view) bool {
		return value[string](k.page, `document.querySelector('#value')?.value ?? ''`) == "2"
	})
}

// expiring edits a key that expires: it keeps the time that it has left.
func expiring(t *testing.T, k *keys) {
	k.put("session", "?ttl=10h", "old")
	before := expiry(t, k.get("session"))
	k.find("session")
	k.do(chromedp.SetValue("#value", "new"), button("Save"))
	k.shows("Saved")
	a := k.get("session")
	if moved := expiry(t, a).Sub(before).Abs(); a.Body != "new" || moved > time.Hour {
		t.Errorf("it moved by %s: %+v", moved, a)
	}
}

// notText opens values that the page cannot edit without changing their bytes.
func notText(t *testing.T, k *keys) {
	for name, body := range map[string]string{"image": "\xff\x00PNG", "lines": "a\r\nb", "controls": "a\x1bb"} {
		k.put(name, "", body)
		version := k.get(name).Header.Get("ETag")
		k.find(name)
		v := k.look()
		if !strings.Contains(v.Keys, "cannot edit") || strings.Contains(v.Keys, "Save") || value[bool](k.page, `!!document.querySelector('#value')`) {
			t.Errorf("%s: %s", name, v.Keys)
		}
		if a := k.get(name); a.Body != body || a.Header.Get("ETag") != version {
			t.Errorf("%s: %+v", name, a)
		}
	}
	k.find("image")
	k.shows("ff 00 50 4e 47")
	k.do(button("Delete"), button("Delete for good?"))
	k.until("deleted", func(view) bool { return k.get("image").Status == http.StatusNotFound })
}

// pages turns the pages of a list. A later page follows changes like the first.
func pages(t *testing.T, k *keys) {
	for i := range 105 {
		k.put(fmt.Sprintf("many/%03d", i), "", "1")
	}
	k.do(chromedp.SetValue("#find", ""), chromedp.SendKeys("#find", "many/"))
	k.shows("many/049Page 1Next page")
	k.do(button("Next page"))
	k.shows("All keysmany/050")
	k.do(button("Next page"))
	k.shows("many/104Previous pagePage 3")
	k.put("many/new", "", "1")
	k.shows("many/newPrevious pagePage 3")
	if v := k.look(); strings.Contains(v.Keys, "Next page") {
		t.Errorf("the last page has a next one: %s", v.Keys)
	}
	k.do(button("Previous page"))
	k.shows("many/099Previous pagePage 2")
}

// directionMarks opens a key that would read as "marks/invoiceexe.pdf".
func directionMarks(t *testing.T, k *keys) {
	const key, stored = "marks/invoice\u202efdp.exe", "pay \u202e001"
	k.put(url.PathEscape(key), "", stored)
	k.do(chromedp.SetValue("#find", ""), chromedp.SendKeys("#find", "marks/"))
	k.shows("marks/invoice⟨U+202E⟩fdp.exe")
	k.do(chromedp.Click("#keys li:last-child a"))
	k.shows("pay ⟨U+202E⟩001")
	if v := k.look(); strings.Contains(v.Keys, "\u202e") {
		t.Errorf("the page has a direction mark: %q", v.Keys)
	}
	k.do(button("Save"))
	k.shows("Saved")
	if a := k.get(url.PathEscape(key)); a.Body != stored {
		t.Errorf("saving has changed the value: %+v", a)
	}
}

// links opens keys by their address, also one that a browser would take for a path.
func links(t *testing.T, k *keys) {
	k.put("Li4", "?enc=base64url", "dots")
	k.put(url.PathEscape("a b/50%#?"), "", "signs")
	k.find("a b/50%#?")
	link := value[string](k.page, `location.href`)
	k.do(chromedp.Navigate(k.node + "/ui/#key=.."))
	k.edits("dots")
	k.do(chromedp.SetValue("#value", "more dots"), button("Save"))
	k.shows("Saved")
	if a := k.get("Li4?enc=base64url"); a.Body != "more dots" {
		t.Errorf("%+v", a)
	}
	k.do(chromedp.Navigate(link))
	k.edits("signs")
	k.do(button("← a b/"))
	k.shows("All keysa b/50%#?")
	value[bool](k.page, `history.back(), true`)
	k.edits("signs")
}

// edits waits until the editor holds a text.
func (k *keys) edits(text string) {
	k.t.Helper()
	k.until(text, func(view) bool { return value[string](k.page, `document.querySelector('#value')?.value ?? ''`) == text })
}

// editJSON changes a document that is stored on one line.
func editJSON(t *testing.T, k *keys) {
	k.put("doc", "", `{"id":12345678901234567890,"tags":[]}`)
	k.find("doc")
	k.edits("{\n  \"id\": 12345678901234567890,\n  \"tags\": []\n}")
	k.do(chromedp.SetValue("#value", `{"id": 1,}`), button("Save"))
	k.shows("Not saved")
	k.do(chromedp.SetValue("#value", "{\n  \"id\": 12345678901234567891\n}"), button("Save"))
	k.shows("Saved")
	if a := k.get("doc"); a.Body != `{"id":12345678901234567891}` {
		t.Errorf("%+v", a)
	}
}
