package httpd

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

const (
	headerRequestID = "Quorate-Request-Id"
	headerExplain   = "Quorate-Explain"
)

// traceParent returns the trace context of the request. Several traceparent lines count as an invalid one.
func (x *exchange) traceParent() (p timing.Parent) {
	if v := x.r.Header["Traceparent"]; len(v) == 1 {
		p = timing.Parent{TraceParent: v[0], TraceState: x.r.Header["Tracestate"]}
	}
	return p
}

// wantsTiming reads the header Quorate-Explain.
func (x *exchange) wantsTiming() (bool, error) {
	v, ok, err := x.header(headerExplain)
	if ok && v != "true" && v != "false" {
		return false, invalid(headerExplain + ": want true or false")
	}
	return v == "true", err
}

// setServerTiming sets the header Server-Timing (W3C) to the phases of the request so far.
func (x *exchange) setServerTiming() {
	phases := x.gate.Phases()
	if phases.Total() > 0 {
		x.w.Header()["Server-Timing"] = []string{phases.ServerTiming()}
	}
}

// nameKey passes the key of a request that was not admitted to the slow log, if the path has it as text.
func (x *exchange) nameKey() {
	if x.route == keyRoute && !strings.Contains(x.r.URL.RawQuery, "enc=") {
		x.gate.About([]byte(strings.TrimPrefix(x.r.URL.Path, keyPrefix)))
	}
}

// getSlow serves GET /v1/slow.
func getSlow(x controlExchange) (err error) {
	q := timing.Query{Limit: kv.SlowDefault}
	if v, ok := x.query.take("limit"); ok {
		if q.Limit, err = strconv.Atoi(v); err != nil || q.Limit < 1 || q.Limit > kv.SlowMax {
			return invalid("query: limit: want a number from 1 to " + strconv.Itoa(kv.SlowMax))
		}
	}
	if q.Since, err = x.queryTime("since"); err != nil {
		return err
	}
	id, given := x.query.take("id")
	if q.ID = id; given && id == "" {
		return invalid("query: id: want the id of a request or of a trace")
	}
	if q.Node, err = x.optionalNode(); err != nil {
		return err
	}
	if err := x.plain(); err != nil {
		return err
	}
	list := x.gate.SlowRequests(q)
	return x.reply(api.SlowRequests{
		Threshold: kv.Duration(list.Threshold),
		Requests:  api.List(list.Requests, func(r *timing.Record) api.SlowRequest { return slowRequestOf(r, list.Names) }),
		Missing:   api.List(list.Missing, api.MissingNodeOf),
	})
}

// optionalNode takes the parameter node, an id or a name. It returns 0 if that is missing.
func (x controlExchange) optionalNode() (kv.NodeID, error) {
	if !slices.ContainsFunc(x.query.params, func(p param) bool { return p.name == "node" }) {
		return 0, nil
	}
	return x.queryNode("node")
}

func slowRequestOf(r *timing.Record, names map[kv.NodeID]string) api.SlowRequest {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	longest := r.Phases.Longest()
	out := api.SlowRequest{
		ID: r.ID, TraceID: r.TraceID, Time: api.Time{Time: r.Started},
		Duration: kv.Duration(r.Duration.Truncate(time.Microsecond)), DurationMs: ms(r.Duration),
		Op: string(r.Op), Token: r.Token, TokenName: r.TokenName, Shard: r.Shard, Code: string(r.Code),
		Node: r.Node.String(), NodeName: names[r.Node],
		Phase: longest.String(), Cause: longest.Description(), Phases: []api.Phase{},
	}
	if len(r.Key) > 0 {
		out.Key, out.KeyB64 = api.Encode(r.Key)
	}
	if r.ServedBy != 0 {
		out.ServedBy, out.ServedByName = r.ServedBy.String(), names[r.ServedBy]
	}
	for p, d := range r.Phases.All() {
		out.Phases = append(out.Phases, api.Phase{Name: p.String(), DurationMs: ms(d), Description: p.Description()})
	}
	return out
}
