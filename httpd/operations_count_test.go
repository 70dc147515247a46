package httpd

import (
	"testing"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Each route tells the gateway which operation it is. Requests that are refused count too.
func TestRoutesNameTheirOperation(t *testing.T) {
	counted := make(chan kv.ClientOp, 1)
	r := newRig(t, func(o *Options) {
		o.Gateway = gateway.New(gateway.Options{Data: o.Data, Count: func(op gateway.Operation) { counted <- op.Op }})
	})
	for _, c := range []struct {
		method, target string
		want           kv.ClientOp
	}{
		{"GET", keyPrefix + "k", kv.ClientGet}, {"HEAD", keyPrefix + "k", kv.ClientGet}, {"PUT", keyPrefix + "k", kv.ClientPut},
		{"DELETE", keyPrefix + "k", kv.ClientDelete}, {"POST", keyPrefix + "k", kv.ClientChange}, {"PATCH", keyPrefix + "k", ""},
		{"GET", "/v1/kv", kv.ClientScan}, {"DELETE", "/v1/kv", kv.ClientDeleteRange}, {"POST", "/v1/query", kv.ClientQuery},
		{"POST", "/v1/batch", kv.ClientBatch}, {"POST", "/v1/txn", kv.ClientTxn}, {"GET", "/v1/limits", ""},
	} {
		r.do(c.method, c.target, "")
		<-r.infos // the request has ended
		var got kv.ClientOp
		if len(counted) > 0 {
			got = <-counted
		}
		if got != c.want {
			t.Errorf("%s %s counts as %q, want %q", c.method, c.target, got, c.want)
		}
	}
}
