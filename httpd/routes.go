package httpd

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/mux"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// keyPrefix is what stands before a key in a path.
const keyPrefix = "/v1/kv/"

// endpoint is one route: its methods and the class of its requests.
type endpoint struct {
	route   string
	class   gateway.Class
	methods []method
	allow   string
}

// method is one method of a route, and what a caller needs to use it. GET serves HEAD
// too.
type method struct {
	name   string
	needs  gateway.Need
	op     kv.ClientOp // what it is counted as; "" = not as an operation on keys
	handle func(x *exchange) error
}

func newEndpoint(path string, class gateway.Class, methods []method) *endpoint {
	var names []string
	for _, me := range methods {
		names = append(names, me.name)
		if me.name == http.MethodGet {
			names = append(names, http.MethodHead)
		}
	}
	return &endpoint{route: strings.Replace(path, ":(?s:.*)", "", 1), class: class, methods: methods, allow: strings.Join(names, ", ")}
}

// ServeHTTP lets mux store an endpoint as a handler; the server calls serve instead.
func (e *endpoint) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "not reached", http.StatusInternalServerError)
}

// routes registers every route of the API. The pattern of the key
// takes any bytes, and SkipClean keeps paths as they came: by default mux answers
// `a//b` with a redirect that turns a PUT into a GET (invariant 4).
func (s *Server) routes() *mux.Router {
	m := mux.NewRouter().SkipClean(true)
	s.early = map[string]*endpoint{}
	add := func(path string, class gateway.Class, methods ...method) {
		e := newEndpoint(path, class, methods)
		m.Handle(path, e)
		if methods[0].op != "" {
			fixed, _, _ := strings.Cut(path, "{")
			s.early[fixed] = e
		}
	}
	keys := func(name string, op kv.ClientOp, h func(*exchange) error) method {
		return method{name, gateway.NeedKeys, op, h}
	}
	const data = gateway.ClassData

	add(keyPrefix+`{key:(?s:.*)}`, data, keys(http.MethodGet, kv.ClientGet, getKey), keys(http.MethodPut, kv.ClientPut, putKey),
		keys(http.MethodDelete, kv.ClientDelete, deleteKey), keys(http.MethodPost, kv.ClientChange, postKey))
	add("/v1/kv", data, keys(http.MethodGet, kv.ClientScan, scanKeys), keys(http.MethodDelete, kv.ClientDeleteRange, deleteRange))
	add("/v1/watch", data, keys(http.MethodGet, "", watchKeys))
	add("/v1/query", data, keys(http.MethodPost, kv.ClientQuery, runQuery))
	add("/v1/batch", data, keys(http.MethodPost, kv.ClientBatch, runBatch))
	add("/v1/txn", data, keys(http.MethodPost, kv.ClientTxn, runTxn))
	add(terraformPrefix+`{state:(?s:.*)}`, data, keys(http.MethodGet, "", getTerraform), keys(http.MethodPost, "", putTerraform),
		keys(http.MethodDelete, "", deleteTerraform), keys("LOCK", "", lockTerraform), keys("UNLOCK", "", unlockTerraform))

	add("/v1/keyspaces/{id}/leases", data, keys(http.MethodGet, "", getLeases), keys(http.MethodPost, "", grantLease))
	add("/v1/keyspaces/{id}/leases/{lease}", gateway.ClassSession, keys(http.MethodGet, "", getLease), keys(http.MethodDelete, "", revokeLease))
	add("/v1/keyspaces/{id}/leases/{lease}/renew", gateway.ClassSession, keys(http.MethodPost, "", renewLease))
	add("/v1/keyspaces/{id}/load", data, method{http.MethodPost, gateway.NeedAdmin, "", loadKeyspace})
	addControlRoutes(add)
	return m
}

// addControlRoutes adds the routes that show or change the cluster, and the probes.
func addControlRoutes(add func(path string, class gateway.Class, methods ...method)) {
	read := func(n gateway.Need, h controlHandler) method { return method{http.MethodGet, n, "", h.serve} }
	other := func(name string, h controlHandler) method { return method{name, gateway.NeedAdmin, "", h.serve} }
	get := func(h controlHandler) method { return read(gateway.NeedView, h) }
	post := func(h controlHandler) method { return other(http.MethodPost, h) }
	const control, probe = gateway.ClassControl, gateway.ClassProbe

	add("/v1/cluster", control, get(getCluster))
	add("/v1/nodes", control, get(getNodes))
	add("/v1/nodes/{id}", control, get(getNode), other(http.MethodDelete, removeNode))
	add("/v1/nodes/{id}/drain", control, post(drainNode(true)))
	add("/v1/nodes/{id}/undrain", control, post(drainNode(false)))
	add("/v1/nodes/{id}/ok-to-stop", control, get(getOKToStop))
	add("/v1/nodes/{id}/metrics", control, get(getNodeMetrics))
	add("/v1/shards", control, get(getShards))
	add("/v1/shards/{id}", control, get(getShard))
	add("/v1/shards/{id}/split", control, post(splitShard))
	add("/v1/shards/{id}/merge", control, post(mergeShard))
	add("/v1/shards/{id}/move", control, post(moveReplica))
	add("/v1/shards/{id}/transfer", control, post(transferLeader))
	add("/v1/shards/{id}/recover", control, get(getRemains), post(recoverShard))
	add("/v1/keyspaces", control, read(gateway.NeedToken, getKeyspaces))
	add("/v1/keyspaces/{id}", control, read(gateway.NeedToken, getKeyspace), other(http.MethodPut, putKeyspace), other(http.MethodDelete, dropKeyspace))
	add("/v1/rebalance", control, post(rebalance))
	add("/v1/upgrade/finalize", control, post(finalizeUpgrade))
	add("/v1/hot", control, read(gateway.NeedToken, getHot))
	add("/v1/history", control, get(getHistory))
	add("/v1/problems", control, get(getProblems))
	add("/v1/slow", control, read(gateway.NeedToken, getSlow))
	add("/v1/check", control, get(getCheck), post(beginCheck))
	add("/v1/events", control, get(getEvents))
	add("/v1/operations", control, get(getOperations))
	add("/v1/operations/{id}", control, get(getOperation), other(http.MethodDelete, cancelOperation))
	add("/v1/config", control, get(getConfig), other(http.MethodPut, putConfig), other(http.MethodPatch, patchConfig))
	add("/v1/rules", control, get(getRules))
	add("/v1/rules/{id}", control, other(http.MethodPut, putRule), other(http.MethodDelete, deleteRule))
	// A backup needs no more than a reader's token, and neither does this.
	add("/v1/backups", control, method{http.MethodPost, gateway.NeedView, "", controlHandler(noteBackup).serve})
	add("/v1/tokens", control, read(gateway.NeedAdmin, getTokens), post(createToken))
	add("/v1/tokens/self", control, read(gateway.NeedToken, getOwnToken))
	add("/v1/tokens/{id}", control, other(http.MethodDelete, revokeToken))
	add("/v1/audit", control, read(gateway.NeedAdmin, getAudit))
	add("/v1/limits", control, read(gateway.NeedToken, getLimits))
	add("/v1/version", control, read(gateway.NeedToken, getVersion))
	add("/livez", probe, read(gateway.NeedNothing, getLive))
	add("/readyz", probe, read(gateway.NeedNothing, getReady))
	add("/metrics", probe, read(gateway.NeedLastToken, getMetrics))
	add("/debug/pprof", control, read(gateway.NeedAdmin, getProfiles))
	add("/debug/pprof/", control, read(gateway.NeedAdmin, getProfiles))
	add("/debug/pprof/{profile}", control, read(gateway.NeedAdmin, getProfile))
	add("/openapi.json", control, read(gateway.NeedNothing, getOpenAPI))
}

// find returns a method, nil if there is none.
func (e *endpoint) find(name string) *method {
	if name == http.MethodHead {
		name = http.MethodGet
	}
	for i := range e.methods {
		if e.methods[i].name == name {
			return &e.methods[i]
		}
	}
	return nil
}

// serve checks what can be checked without the body, who sent it too (invariant 7),
// finds a place and a deadline for the request (invariant 2) and calls its handler.
func (e *endpoint) serve(x *exchange, started time.Time) {
	m := e.find(x.method)
	if x.method == http.MethodOptions && x.preflight(e) {
		return
	}
	shared := x.allowCrossOrigin(m)
	if m == nil {
		p := refusal(codeMethodNotAllowed, "this route takes "+e.allow)
		p.allow = e.allow
		x.fail(p)
		return
	}
	x.s.gateway.Begin(x.r.Context(), &x.gate, gateway.Info{
		Class: e.class, Need: m.needs, Op: m.op, Changes: m.name != http.MethodGet, Place: x.place(), Started: started,
		ID: x.id, Parent: x.traceParent(), Early: &x.early,
	})
	explain, badExplain := x.wantsTiming()
	x.explain = explain
	if err := x.checkCluster(); err != nil {
		x.fail(err)
		return
	}
	if err := x.checkOrigin(shared); err != nil {
		x.fail(err)
		return
	}
	if err := x.admit(); err != nil {
		x.nameKey()
		x.fail(err)
		return
	}
	if err := cmp.Or(badExplain, x.checkHeaders(e, m)); err != nil {
		x.fail(err)
		return
	}
	if err := x.begin(); err != nil {
		x.fail(err)
		return
	}
	if err := m.handle(x); err != nil {
		x.fail(err)
	}
}

// begin reads what every route understands: query and Quorate-Timeout.
func (x *exchange) begin() error {
	var timeout time.Duration
	if v, ok, err := x.header("Quorate-Timeout"); err != nil {
		return err
	} else if ok {
		d, err := time.ParseDuration(v)
		if err != nil || d <= 0 || d > kv.RequestTimeoutMax {
			p := invalid("Quorate-Timeout: want a duration like 2s, above 0 and at most " + kv.RequestTimeoutMax.String())
			return p
		}
		timeout = d
	}
	x.gate.Start(timeout)
	if x.r.URL.RawQuery == "" {
		return nil
	}
	return x.query.parse(x.r.URL.RawQuery)
}

// header returns the only value of a header; name is in canonical form.
func (x *exchange) header(name string) (value string, ok bool, err error) {
	vs := x.r.Header[name]
	switch len(vs) {
	case 0:
		return "", false, nil
	case 1:
		return vs[0], true, nil
	default:
		return "", false, invalid("the header " + name + " is given more than once")
	}
}
