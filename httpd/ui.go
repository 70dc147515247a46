package httpd

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate-db/quorate/httpd/console"
	"github.com/quorate-db/quorate/internal/gateway"
)

// uiPrefix is what stands before the name of a file of the console in a path.
const uiPrefix = "/ui/"

var (
	headerRevalidate = []string{"no-cache"}
	headerNoReferrer = []string{"no-referrer"}
	headerText       = []string{"text/plain; charset=utf-8"}
)

// consoleRoutes returns the endpoints of the web console by path. They are not among the
// routes of the API, which its document lists. The files are the same for everyone and
// hold nothing of the cluster, so they need no token; the requests of the page do.
func consoleRoutes() map[string]*endpoint {
	serve := func(route string, handle func(*exchange) error) *endpoint {
		return &endpoint{route: route, class: gateway.ClassControl, allow: "GET, HEAD", methods: []method{{http.MethodGet, gateway.NeedNothing, "", handle}}}
	}
	files := console.Files()
	page := func(x *exchange) error { return x.replyFile(files[console.Page]) }
	routes := map[string]*endpoint{
		"/": serve("/", func(x *exchange) error {
			x.w.Header()["Vary"] = []string{"Accept"}
			if strings.Contains(strings.Join(x.r.Header["Accept"], ","), "text/html") {
				return page(x)
			}
			return x.welcome()
		}),
		"/ui":    serve("/ui", page),
		uiPrefix: serve(uiPrefix, page),
	}
	for name, f := range files {
		routes[uiPrefix+name] = serve(uiPrefix+"{file}", func(x *exchange) error { return x.replyFile(f) })
	}
	return routes
}

// welcome answers programs at "/", where browsers get the console.
func (x *exchange) welcome() error {
	at := x.s.origins.scheme + x.r.Host
	text := "This is a node of a Quorate cluster.\n\n" +
		"console  open " + at + "/ in a browser\n" +
		"API      " + at + "/openapi.json\n" +
		"write    curl -X PUT -d hello " + at + "/v1/kv/greeting\n" +
		"read     curl " + at + "/v1/kv/greeting\n"
	h := x.w.Header()
	h["Content-Type"] = headerText
	h["Cache-Control"] = headerNoStore
	h["X-Content-Type-Options"] = headerNoSniff
	h["Content-Length"] = []string{strconv.Itoa(len(text))}
	x.WriteHeader(http.StatusOK)
	x.writeBody([]byte(text))
	return nil
}

// replyFile answers with a file of the console, or 304 if the browser has it.
func (x *exchange) replyFile(f console.File) error {
	policy := console.Policy(x.connectSources())
	sum := sha256.Sum256(append([]byte(policy), f.Body...)) // with the policy, which changes with the nodes
	tag := `"` + hex.EncodeToString(sum[:12]) + `"`
	h := x.w.Header()
	h["Content-Security-Policy"] = []string{policy}
	h["X-Content-Type-Options"] = headerNoSniff
	h["Referrer-Policy"] = headerNoReferrer
	h["Cache-Control"] = headerRevalidate
	h["Etag"] = []string{tag}
	if strings.Contains(strings.Join(x.r.Header["If-None-Match"], ","), tag) {
		x.WriteHeader(http.StatusNotModified)
		return nil
	}
	h["Content-Type"] = []string{f.Type}
	h["Content-Length"] = []string{strconv.Itoa(len(f.Body))}
	x.WriteHeader(http.StatusOK)
	x.writeBody(f.Body)
	return nil
}

// connectSources returns the origins to which the console may connect beside its own: those of
// all nodes if it was loaded from one of them. Behind a proxy it has the proxy alone, and
// the nodes' addresses stay unknown to clients without a token.
func (x *exchange) connectSources() []string {
	o := x.s.origins
	nodes := o.read(x.r.Context(), x.s.opts.Cluster).origins // anew: nodes may have joined
	if !slices.Contains(nodes, o.plainOrigin(o.scheme+x.r.Host)) {
		return nil
	}
	return nodes
}
