package browser

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"

	"github.com/quorate-db/quorate/test/harness"
)

// action is what a user does, or a command to the browser.
type action = chromedp.Action[chromedp.Void]

// order returns an action that sends a command without a result to the browser.
func order[P any](command cdp.Command[P, cdp.Empty], params P) action {
	return chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, command, params)
		return err
	})
}

// page is a tab that shows the console.
type page struct {
	t   testing.TB
	ctx context.Context

	mu         sync.Mutex
	requests   []string // their URLs
	complaints []string // errors of scripts, and what the browser has blocked
}

// view is what the console shows.
type view struct {
	Title    string
	Sub      string
	Served   string     // which node the page uses
	Todo     string     // what it advises
	Figures  string     // the row of figures
	Story    string     // the events
	Pulse    string     // the requests of the pulse, summed up
	Machines []string   // the names over the columns
	Rows     [][]string // the cells of each shard, by machine
	Keys     string     // what the panel for keys shows
	Board    string     // all of its text
	Graphs   string     // their names and figures
	Hot      string     // the hot keys
	Slow     string     // the slow requests
	Shards   string     // the list of all shards
	Focus    string     // the id, or else the text, of the element that has the focus
}

const look = `(() => {
	const text = q => document.querySelector(q)?.textContent ?? '', all = (of, q) => [...of.querySelectorAll(q)], at = document.activeElement;
	return {
		Title: text('#title'), Sub: text('#sub'), Served: text('#served'), Todo: text('#todo'), Pulse: text('#pulse .note'), Keys: text('#keys'),
		Figures: all(document, '#vitals dt, #vitals dd').map(e => e.textContent).join(' '), Story: text('#story'),
		Board: text('#racks'), Graphs: text('#graphs'), Hot: text('#hot'), Slow: text('#slow'), Shards: text('#shards'),
		Machines: all(document, '#racks thead b').map(e => e.textContent),
		Rows: all(document, '#racks tbody tr').map(tr => all(tr, 'td').map(td => td.textContent)),
		Focus: at?.id || at?.textContent || '',
	};
})()`

// open opens a page in a new profile. When the test ends, the page must not have had an error,
// nor sent a request to anywhere but these nodes.
func open(t testing.TB, nodes []string, path string, before ...action) *page {
	t.Helper()
	p := &page{t: t}
	ctx, end := chromedp.NewContext(chromium, chromedp.WithNewBrowserContext(), chromedp.WithListener(p.listen))
	t.Cleanup(end)
	p.ctx = ctx
	if err := chromedp.Do(ctx); err != nil { // opens the tab, which lives as long as this context
		t.Fatal(err)
	}
	// The tests' certificates are not among those that the browser trusts.
	p.do(order(security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true}))
	p.do(append(before, chromedp.Navigate(nodes[0]+path))...)
	t.Cleanup(func() { p.judge(nodes) })
	return p
}

func (p *page) listen(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		p.requests = append(p.requests, e.Request.URL)
	case *runtime.EventExceptionThrown:
		p.complaints = append(p.complaints, fmt.Sprintf("%s %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception))
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError {
			p.complaints = append(p.complaints, fmt.Sprintf("console: %s", e.Args[0].Description))
		}
	case *log.EventEntryAdded: // a stopped node is an error of the network
		if e.Entry.Level == log.EntryLevelError && e.Entry.Source != log.EntrySourceNetwork {
			p.complaints = append(p.complaints, e.Entry.Text)
		}
	}
}

// sent returns how many requests had an address that contains part.
func (p *page) sent(part string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, u := range p.requests {
		if strings.Contains(u, part) {
			n++
		}
	}
	return n
}

func (p *page) judge(nodes []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, complaint := range p.complaints {
		p.t.Errorf("the page: %s", complaint)
	}
	for _, request := range p.requests {
		if u, err := url.Parse(request); err != nil || !slices.Contains(nodes, u.Scheme+"://"+u.Host) {
			p.t.Errorf("a request to %s, which is none of %v", request, nodes)
		}
	}
}

// deadline returns the context for one thing that the browser is asked for.
func deadline(p *page) (context.Context, context.CancelFunc) {
	return context.WithTimeout(p.ctx, harness.WaitMax)
}

// do runs actions, such as clicks, each of which waits for its element.
func (p *page) do(actions ...action) {
	p.t.Helper()
	ctx, cancel := deadline(p)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.t.Fatalf("%v; the page shows %+v", err, p.look())
	}
}

// look returns what the page shows now.
func (p *page) look() view {
	ctx, cancel := deadline(p)
	defer cancel()
	v, err := chromedp.Run(ctx, chromedp.Evaluate[view](look))
	if err != nil {
		v.Title = err.Error()
	}
	return v
}

// pulseFailed matches the sum of the pulse if a request has failed.
var pulseFailed = regexp.MustCompile(`\d failed`)

// until waits until the page shows what is expected. No request of the pulse may fail meanwhile.
func (p *page) until(what string, expected func(v view) bool) view {
	p.t.Helper()
	var v view
	harness.Eventually(p.t, what, func(context.Context) error {
		if v = p.look(); pulseFailed.MatchString(v.Pulse) {
			p.t.Fatalf("%s: the pulse had failures: %+v", what, v)
		}
		if !expected(v) {
			return fmt.Errorf("the page shows %+v", v)
		}
		return nil
	})
	return v
}

// value evaluates a JavaScript expression.
func value[T any](p *page, expression string) T {
	p.t.Helper()
	ctx, cancel := deadline(p)
	defer cancel()
	v, err := chromedp.Run(ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		p.t.Fatalf("%s: %v", expression, err)
	}
	return v
}

// button returns an action that clicks the button or link with this text.
func button(text string) action {
	return chromedp.Click(fmt.Sprintf(`//*[self::button or self::a][normalize-space()=%q]`, text), chromedp.NodeVisible)
}

// held reports whether each shard has one leader, and so many more copies that are ready.
func (v *view) held(shards, copies int) bool {
	for _, row := range v.Rows {
		count := map[string]int{}
		for _, cell := range row {
			count[cell]++
		}
		if count["leader"] != 1 || count["copy"] != copies {
			return false
		}
	}
	return len(v.Rows) == shards
}

// column returns the cells of a machine.
func (v *view) column(machine string) ([]string, error) {
	i := slices.Index(v.Machines, machine)
	if i < 0 {
		return nil, errors.New("no column " + machine)
	}
	var cells []string
	for _, row := range v.Rows {
		cells = append(cells, strings.TrimSpace(row[i]))
	}
	return cells, nil
}
