package httpd

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"net/http"
	"runtime"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

//go:embed openapi.json
var openAPIText string

// openAPIDocument returns the embedded document without its indentation.
func openAPIDocument() []byte {
	var b bytes.Buffer
	if err := json.Compact(&b, []byte(openAPIText)); err != nil {
		return []byte(openAPIText) // a test holds it to be JSON
	}
	return b.Bytes()
}

// reply answers with a document made by encoding/json; control requests are
// rare.
func (x *exchange) reply(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "encode the answer: %w", err)
	}
	x.replyJSON(b)
	return nil
}

// plain checks a request without parameters that is answered in JSON.
func (x *exchange) plain() error {
	if err := x.query.done(); err != nil {
		return err
	}
	_, err := x.accept(formatJSON, false)
	return err
}

func getCluster(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	c, err := x.s.opts.Cluster.Cluster(x.ctx())
	if err != nil {
		return err
	}
	return x.reply(api.ClusterOf(&c))
}

func getNodes(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	nodes, err := x.s.opts.Cluster.Nodes(x.ctx())
	if err != nil {
		return err
	}
	return x.reply(api.Nodes{Nodes: api.List(nodes, x.s.nodeOf)})
}

// nodeOf returns the document for a node, with its distance if the cluster measures that.
func (s *Server) nodeOf(n *kv.NodeInfo) api.Node {
	out := api.NodeOf(n)
	if c, ok := s.opts.Cluster.(interface{ RoundTrip(kv.NodeID) time.Duration }); ok {
		out.RoundTripMs = float64(c.RoundTrip(n.ID).Microseconds()) / 1000
	}
	return out
}

func getNode(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	n, err := x.pathNode()
	if err != nil {
		return err
	}
	return x.reply(x.s.nodeOf(n))
}

func getVersion(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	return x.reply(api.Version{Release: x.s.opts.Release, Go: runtime.Version(), Node: x.s.opts.Self.String()})
}

func getOpenAPI(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	x.replyJSON(x.s.openapi)
	return nil
}

func getMetrics(x controlExchange) error {
	if _, err := x.query.flag("summary"); err != nil { // the handler reads it
		return err
	}
	if err := x.query.done(); err != nil {
		return err
	}
	if x.s.opts.Metrics == nil {
		return refusal(codeNoRoute, "this node serves no metrics")
	}
	x.w.Header()["Cache-Control"] = headerNoStore
	x.s.opts.Metrics.ServeHTTP(x, x.r.WithContext(x.ctx()))
	return nil
}

func getLive(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	if err := x.s.opts.Health.Live(); err != nil {
		if !x.gate.Known() {
			return &kv.Error{Code: kv.CodeUnavailable, Detail: "the process has failed; send a token to see why"}
		}
		return &kv.Error{Code: kv.CodeUnavailable, Detail: err.Error(), Cause: err}
	}
	if challenge, id := x.r.Header.Get(api.HeaderChallenge), x.s.clusterID(); challenge != "" && id != "" {
		x.w.Header()[api.HeaderProof] = []string{api.Proof(id, x.s.opts.Self.String(), challenge)}
	}
	x.replyJSON([]byte(`{"live":true}`))
	return nil
}

// getReady reports whether this node should receive requests, which is false as soon as it begins
// to shut down. It lists failed checks, and with ?verbose all of them.
func getReady(x controlExchange) error {
	verbose, err := x.query.flag("verbose")
	if err != nil {
		return err
	}
	if err := x.plain(); err != nil {
		return err
	}
	checks := x.s.opts.Health.Ready(x.ctx())
	code := kv.CodeUnavailable
	serving := kv.Check{Name: "serving", OK: !x.s.gateway.Draining()}
	if !serving.OK {
		code, serving.Detail = kv.CodeDraining, "the node is shutting down"
	}
	checks = append([]kv.Check{serving}, checks...)
	bad := make([]kv.Check, 0, len(checks))
	for _, c := range checks {
		if !c.OK {
			bad = append(bad, c)
		}
	}
	if !x.gate.Known() {
		if verbose = false; len(bad) > 0 {
			return &kv.Error{Code: code, Detail: "the node is not ready; send a token to see why"}
		}
	}
	if len(bad) > 0 {
		p := &problem{err: &kv.Error{Code: code, Detail: bad[0].Name + ": " + bad[0].Detail}, checks: bad}
		if verbose {
			p.checks = checks
		}
		return p
	}
	b := []byte(`{"ready":true`)
	if verbose {
		b = appendChecks(append(b, `,"checks":`...), checks)
	}
	x.replyJSON(append(b, '}'))
	return nil
}

var _ http.ResponseWriter = (*exchange)(nil)
