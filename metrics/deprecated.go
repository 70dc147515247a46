package metrics

import (
	"net/http"

	"github.com/quorate-db/quorate/kv"
)

// Request counts an HTTP request, and the operation on keys that its route stands for.
//
// Deprecated: Use HTTPRequest and Operation.
func (m *Metrics) Request(r Request) {
	m.HTTPRequest(r)
	m.Operation(Operation{Op: opOf(r.Route, r.Method), Code: r.Code, Outcome: r.Outcome, Duration: r.Duration, Waited: r.Waited})
}

// opOf returns the kind of operation on keys that a request is, "" for none.
func opOf(route, method string) kv.ClientOp {
	if method == http.MethodHead {
		method = http.MethodGet
	}
	switch method + " " + route {
	case "GET /v1/kv/{key}":
		return kv.ClientGet
	case "PUT /v1/kv/{key}":
		return kv.ClientPut
	case "DELETE /v1/kv/{key}":
		return kv.ClientDelete
	case "POST /v1/kv/{key}":
		return kv.ClientChange
	case "GET /v1/kv":
		return kv.ClientScan
	case "DELETE /v1/kv":
		return kv.ClientDeleteRange
	case "POST /v1/query":
		return kv.ClientQuery
	case "POST /v1/batch":
		return kv.ClientBatch
	case "POST /v1/txn":
		return kv.ClientTxn
	default:
		return ""
	}
}
