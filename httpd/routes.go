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

	add(keyPrefix+`{key:(?s:.*)}`, data, keys(http.MethodGet, kv.ClientGet, s.getKey), keys(http.MethodPut, kv.ClientPut, s.putKey),
		keys(http.MethodDelete, kv.ClientDelete, s.deleteKey), keys(http.MethodPost, kv.ClientChange, s.postKey))
	add("/v1/kv", data, keys(http.MethodGet, kv.ClientScan, s.scan), keys(http.MethodDelete, kv.ClientDeleteRange, s.deleteRange))
	add("/v1/watch", data, keys(http.MethodGet, "", s.watch))
	add("/v1/query", data, keys(http.MethodPost, kv.ClientQuery, s.runQuery))
	add("/v1/batch", data, keys(http.MethodPost, kv.ClientBatch, s.runBatch))
	add("/v1/txn", data, keys(http.MethodPost, kv.ClientTxn, s.runTxn))
	add(terraformPrefix+`{state:(?s:.*)}`, data, keys(http.MethodGet, "", s.getTerraform), keys(http.MethodPost, "", s.putTerraform),
		keys(http.MethodDelete, "", s.deleteTerraform), keys("LOCK", "", s.lockTerraform), keys("UNLOCK", "", s.unlockTerraform))

	add("/v1/keyspaces/{id}/leases", data, keys(http.MethodGet, "", s.getLeases), keys(http.MethodPost, "", s.grantLease))
	add("/v1/keyspaces/{id}/leases/{lease}", gateway.ClassSession, keys(http.MethodGet, "", s.getLease), keys(http.MethodDelete, "", s.revokeLease))
	add("/v1/keyspaces/{id}/leases/{lease}/renew", gateway.ClassSession, keys(http.MethodPost, "", s.renewLease))
	add("/v1/keyspaces/{id}/load", data, method{http.MethodPost, gateway.NeedAdmin, "", s.loadKeyspace})
	s.addControlRoutes(add)
	return m
}

// addControlRoutes adds the routes that show or change the cluster, and the probes.
func (s *Server) addControlRoutes(add func(path string, class gateway.Class, methods ...method)) {
	get := func(h func(*exchange) error) method { return method{http.MethodGet, gateway.NeedView, "", h} }
	post := func(h func(*exchange) error) method { return method{http.MethodPost, gateway.NeedAdmin, "", h} }
	other := func(name string, h func(*exchange) error) method { return method{name, gateway.NeedAdmin, "", h} }
	read := func(n gateway.Need, h func(*exchange) error) method { return method{http.MethodGet, n, "", h} }
	const control, probe = gateway.ClassControl, gateway.ClassProbe

	add("/v1/cluster", control, get(s.getCluster))
	add("/v1/nodes", control, get(s.getNodes))
	add("/v1/nodes/{id}", control, get(s.getNode), other(http.MethodDelete, s.removeNode))
	add("/v1/nodes/{id}/drain", control, post(s.drainNode(true)))
	add("/v1/nodes/{id}/undrain", control, post(s.drainNode(false)))
	add("/v1/nodes/{id}/ok-to-stop", control, get(s.getOKToStop))
	add("/v1/nodes/{id}/metrics", control, get(s.getNodeMetrics))
	add("/v1/shards", control, get(s.getShards))
	add("/v1/shards/{id}", control, get(s.getShard))
	add("/v1/shards/{id}/split", control, post(s.splitShard))
	add("/v1/shards/{id}/merge", control, post(s.mergeShard))
	add("/v1/shards/{id}/move", control, post(s.moveReplica))
	add("/v1/shards/{id}/transfer", control, post(s.transferLeader))
	add("/v1/shards/{id}/recover", control, get(s.getRemains), post(s.recoverShard))
	add("/v1/keyspaces", control, read(gateway.NeedToken, s.getKeyspaces))
	add("/v1/keyspaces/{id}", control, read(gateway.NeedToken, s.getKeyspace), other(http.MethodPut, s.putKeyspace), other(http.MethodDelete, s.dropKeyspace))
	add("/v1/rebalance", control, post(s.rebalance))
	add("/v1/upgrade/finalize", control, post(s.finalizeUpgrade))
	add("/v1/hot", control, read(gateway.NeedToken, s.getHot))
	add("/v1/history", control, get(s.getHistory))
	add("/v1/problems", control, get(s.getProblems))
	add("/v1/slow", control, read(gateway.NeedToken, s.getSlow))
	add("/v1/check", control, get(s.getCheck), post(s.beginCheck))
	add("/v1/events", control, get(s.getEvents))
	add("/v1/operations", control, get(s.getOperations))
	add("/v1/operations/{id}", control, get(s.getOperation), other(http.MethodDelete, s.cancelOperation))
	add("/v1/config", control, get(s.getConfig), other(http.MethodPut, s.putConfig), other(http.MethodPatch, s.patchConfig))
	add("/v1/rules", control, get(s.getRules))
	add("/v1/rules/{id}", control, other(http.MethodPut, s.putRule), other(http.MethodDelete, s.deleteRule))
	// A backup needs no more than a reader's token, and neither does this.
	add("/v1/backups", control, method{http.MethodPost, gateway.NeedView, "", s.noteBackup})
	add("/v1/tokens", control, read(gateway.NeedAdmin, s.getTokens), post(s.createToken))
	add("/v1/tokens/self", control, read(gateway.NeedToken, s.getOwnToken))
	add("/v1/tokens/{id}", control, other(http.MethodDelete, s.revokeToken))
	add("/v1/audit", control, read(gateway.NeedAdmin, s.getAudit))
	add("/v1/limits", control, read(gateway.NeedToken, s.getLimits))
	add("/v1/version", control, read(gateway.NeedToken, s.getVersion))
	add("/livez", probe, read(gateway.NeedNothing, s.getLive))
	add("/readyz", probe, read(gateway.NeedNothing, s.getReady))
	add("/metrics", probe, read(gateway.NeedLastToken, s.getMetrics))
	add("/debug/pprof", control, read(gateway.NeedAdmin, s.getProfiles))
	add("/debug/pprof/", control, read(gateway.NeedAdmin, s.getProfiles))
	add("/debug/pprof/{profile}", control, read(gateway.NeedAdmin, s.getProfile))
	add("/openapi.json", control, read(gateway.NeedNothing, s.getOpenAPI))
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
