package httpd

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/internal/profile"
	"github.com/quorate-db/quorate/kv"
)

// getProfiles serves GET /debug/pprof/, the list of profiles.
func getProfiles(x controlExchange) error {
	if err := x.query.done(); err != nil {
		return err
	}
	var text []byte
	for _, k := range profile.Kinds {
		text = fmt.Appendf(text, "/debug/pprof/%-13s %s", k.Name, k.Description)
		if k.Seconds > 0 {
			text = fmt.Appendf(text, " (seconds=%d)", k.Seconds)
		}
		text = append(text, '\n')
	}
	replyBytes(x, headerText, append(text, "\nWith node=NAME, a profile is that of another node.\n"...))
	return nil
}

// getProfile serves GET /debug/pprof/{profile}.
func getProfile(x controlExchange) error {
	q, err := profileQuery(x)
	if err != nil {
		return err
	}
	node, err := x.optionalNode()
	if err := cmp.Or(err, x.query.done(), q.Complete()); err != nil {
		return err
	}
	if x.s.member.Profile == nil {
		return refusal(codeNoRoute, "this node serves no profiles")
	}
	contentType, body := headerOctets, []byte(nil)
	if q.Debug > 0 {
		contentType = headerText
	}
	if x.method != http.MethodHead {
		x.gate.Start(x.gate.Timeout() + time.Duration(q.Seconds)*time.Second) // recording does not count
		if body, err = x.s.member.Profile(x.ctx(), cmp.Or(node, x.s.opts.Self), q); err != nil {
			return err
		}
	}
	replyBytes(x, contentType, body)
	return nil
}

// profileQuery takes the parameters that net/http/pprof has.
func profileQuery(x controlExchange) (q profile.Query, err error) {
	q.Name = x.match.Vars["profile"]
	var gc int
	for _, p := range []struct {
		name string
		into *int
	}{{"seconds", &q.Seconds}, {"debug", &q.Debug}, {"gc", &gc}} {
		if v, ok := x.query.take(p.name); ok {
			if *p.into, err = strconv.Atoi(v); err != nil || *p.into < 0 {
				return q, invalid("query: " + p.name + ": want a whole number")
			}
		}
	}
	q.GC = gc > 0
	return q, nil
}

// getNodeMetrics serves GET /v1/nodes/{id}/metrics, for clients that reach only some of the nodes.
func getNodeMetrics(x controlExchange) error {
	if err := x.query.done(); err != nil {
		return err
	}
	node, err := x.pathNode()
	if err != nil {
		return err
	}
	if x.s.member.Metrics == nil {
		return x.refused(kv.CodeNotFound, "this node serves no metrics of other nodes")
	}
	text, err := x.s.member.Metrics(x.ctx(), node.ID)
	if err == nil {
		replyBytes(x, headerText, text)
	}
	return err
}

// replyBytes answers 200 with a body that is no JSON.
func replyBytes(x controlExchange, contentType []string, body []byte) {
	h := x.w.Header()
	h["Content-Type"], h["Cache-Control"], h["X-Content-Type-Options"] = contentType, headerNoStore, headerNoSniff
	if x.method != http.MethodHead {
		h["Content-Length"] = []string{strconv.Itoa(len(body))}
	}
	x.WriteHeader(http.StatusOK)
	x.writeBody(body)
}
