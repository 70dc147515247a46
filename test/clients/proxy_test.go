//go:build blackbox

package clients

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// proxies stand in front of the nodes. A fault meets the next requests, whichever proxy gets them.
type proxies struct {
	t    *testing.T
	urls []string

	mu        sync.Mutex
	step      step
	faults    int             // requests that have met step.Fault
	arrivals  []time.Time     // of the step's requests
	hung      *url.URL        // the node whose proxy no longer responds
	forgotten map[string]bool // of each connection so far, by the client's address

	sawHeader atomic.Bool // step.Header
}

func startProxies(t *testing.T, nodes []string) *proxies {
	p := &proxies{t: t, forgotten: map[string]bool{}}
	for _, node := range nodes {
		target, err := url.Parse(node)
		check(t, err)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, target) }))
		t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
		p.urls = append(p.urls, server.URL)
	}
	return p
}

func (p *proxies) plan(s step) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step, p.faults, p.arrivals = s, 0, nil
	p.sawHeader.Store(false)
	if s.Fault == "forget" { // the connections so far carry nothing any more
		p.faults = 1
		for address := range p.forgotten {
			p.forgotten[address] = true
		}
	}
}

func (p *proxies) seen() (faults int, arrivals []time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.faults, p.arrivals
}

// next returns the fault for a request to a node, "" for none. Probes meet only a hang.
func (p *proxies) next(r *http.Request, node *url.URL) (fault, after string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.forgotten[r.RemoteAddr] {
		return "silence", ""
	}
	p.forgotten[r.RemoteAddr] = false
	if p.hung == node {
		return "hang", ""
	}
	if !strings.HasPrefix(r.URL.Path, "/v1/") || strings.HasPrefix(r.URL.Path, "/v1/nodes") || strings.HasPrefix(r.URL.Path, "/v1/shards") {
		return "", ""
	}
	p.arrivals = append(p.arrivals, time.Now())
	if r.Header.Get(p.step.Header) != "" {
		p.sawHeader.Store(true)
	}
	if len(p.arrivals) <= p.step.Skip {
		return "", ""
	}
	if p.step.Times >= 0 && p.faults >= max(p.step.Times, 1) {
		fault = p.step.Then
		if p.step.ThenOnce {
			p.step.Then = ""
		}
		return fault, ""
	}
	if p.step.Fault == "pause" && r.URL.Query().Has("wait") { // a client that polls meets it with its next request
		p.faults, p.step.Then, p.step.ThenOnce = 1, "silence", true
		return "", ""
	}
	if p.step.Fault == "hang" {
		p.hung = node
	}
	if p.step.Fault != "cut" { // counts only if the response has the text
		p.faults++
	}
	return p.step.Fault, p.step.After
}

func (p *proxies) serve(w http.ResponseWriter, r *http.Request, node *url.URL) {
	forward := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(node) },
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0),
	}
	fault, after := p.next(r, node)
	p.misbehave(w, r, forward, fault, after)
}

func (p *proxies) misbehave(w http.ResponseWriter, r *http.Request, forward *httputil.ReverseProxy, fault, after string) {
	switch fault {
	case "":
		forward.ServeHTTP(w, r)
	case "lose-response": // the node serves the request, and the connection breaks
		forward.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	case "lose-request":
		panic(http.ErrAbortHandler)
	case "silence":
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	case "pause": // a stream falls silent
		defer func() { <-r.Context().Done() }()
		p.misbehave(w, r, forward, "cut", after)
	case "fail-last": // the node serves a batch, and its last result is replaced
		p.replaceLast(w, r, forward, `{"status":504,"code":"outcome_unknown","outcome":"unknown","retryable":true}`)
	case "refuse-last":
		p.replaceLast(w, r, forward, `{"status":507,"code":"storage_full","outcome":"not-applied","retryable":false}`)
	case "hang": // the node serves the request, and its proxy never responds again
		forward.ServeHTTP(httptest.NewRecorder(), r)
		<-r.Context().Done()
	case "bad-gateway": // the node serves the request, and the proxy reports a failure
		forward.ServeHTTP(httptest.NewRecorder(), r)
		http.Error(w, "<h1>Bad Gateway</h1>", http.StatusBadGateway)
	case "overloaded":
		refuse(w, http.StatusTooManyRequests, fault, true)
	case "overloaded-briefly":
		w.Header().Set("Retry-After", "0")
		refuse(w, http.StatusTooManyRequests, "overloaded", true)
	case "unavailable":
		refuse(w, http.StatusServiceUnavailable, fault, true)
	case "forbidden":
		refuse(w, http.StatusForbidden, fault, false)
	case "odd-version": // the version grows by one, which no floating-point number can show
		forward.ModifyResponse = func(response *http.Response) error {
			version, err := strconv.ParseUint(response.Header.Get("Quorate-Version"), 10, 64)
			response.Header.Set("Quorate-Version", fmt.Sprint(version+1))
			return err
		}
		forward.ServeHTTP(w, r)
	case "cut": // the response breaks off
		forward.ServeHTTP(&cutter{ResponseWriter: w, proxies: p, after: []byte(`"` + after + `"`)}, r)
	default:
		p.t.Errorf("unknown fault %q", fault)
	}
}

func (p *proxies) replaceLast(w http.ResponseWriter, r *http.Request, forward http.Handler, result string) {
	served := httptest.NewRecorder()
	forward.ServeHTTP(served, r)
	var body map[string][]json.RawMessage
	if err := json.Unmarshal(served.Body.Bytes(), &body); err != nil {
		p.t.Errorf("%v in %s", err, served.Body)
		return
	}
	body["results"][len(body["results"])-1] = json.RawMessage(result)
	_ = json.NewEncoder(w).Encode(body)
}

func refuse(w http.ResponseWriter, status int, code string, retryable bool) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Retry-After", cmp.Or(w.Header().Get("Retry-After"), "1"))
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"status":%d,"code":%q,"outcome":"not-applied","retryable":%t}`, status, code, retryable)
}

// cutter passes a response on, to the end of the JSON object with a text, and then fails.
type cutter struct {
	http.ResponseWriter
	proxies *proxies
	after   []byte
	sent    []byte
}

func (c *cutter) Write(data []byte) (int, error) {
	before := len(c.sent)
	c.sent = append(c.sent, data...)
	_, rest, _ := bytes.Cut(c.sent, c.after)
	_, rest, complete := bytes.Cut(rest, []byte("}"))
	if complete {
		data = c.sent[before : len(c.sent)-len(bytes.TrimPrefix(rest, []byte("\n")))]
		c.proxies.mu.Lock()
		c.proxies.faults++
		c.proxies.mu.Unlock()
	}
	n, err := c.ResponseWriter.Write(data)
	if err == nil {
		err = http.NewResponseController(c.ResponseWriter).Flush()
	}
	if complete {
		return n, io.ErrClosedPipe
	}
	return n, err
}
