package httpd

import (
	"context"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// Checker is an Admin whose nodes check their stored data.
type Checker interface {
	// CheckData returns the running or latest check of every node. With begin, each first begins one.
	// A node that does not answer has that in its Skipped.
	CheckData(ctx context.Context, begin bool) ([]kv.NodeCheck, error)
}

// getCheck serves GET /v1/check.
func getCheck(x controlExchange) error {
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	return x.checkData(admin, false)
}

// beginCheck serves POST /v1/check.
func beginCheck(x controlExchange) error {
	admin, err := x.change()
	if err != nil {
		return err
	}
	return x.checkData(admin, true)
}

func (x controlExchange) checkData(admin Admin, begin bool) error {
	checker, ok := admin.(Checker)
	if !ok {
		return x.refused(kv.CodeUnavailable, "this node cannot check stored data")
	}
	checks, err := checker.CheckData(x.ctx(), begin)
	if err != nil {
		return err
	}
	return x.reply(api.DataCheckOf(checks))
}
