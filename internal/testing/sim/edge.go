package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
)

// through makes one request at the gateway of a machine that has been started, as an edge would.
func through[T any](n *Node, timeout time.Duration, do func(*gateway.Request) (T, error)) (T, error) {
	n.mu.Lock()
	gate := n.gate
	n.mu.Unlock()
	var req gateway.Request
	gate.Begin(context.Background(), &req, gateway.Info{Need: gateway.NeedKeys, Started: time.Now()})
	defer req.End("", "")
	if err := req.Admit("", nil); err != nil {
		var none T
		return none, err
	}
	req.Start(timeout)
	return do(&req)
}
