package httpd

import (
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// getAudit serves GET /v1/audit: the newest entries of all nodes' audit logs, or of one's.
// A node without --auth does not show the logs of others.
func getAudit(x controlExchange) error {
	q, node, err := x.auditQuery()
	if err != nil {
		return err
	}
	if err := x.plain(); err != nil {
		return err
	}
	if x.s.opts.Audit == nil {
		return x.refused(kv.CodeNotFound, "there is no audit log: this node was started without --auth")
	}
	if node != "" {
		n, err := x.node(node)
		if err != nil {
			return err
		}
		q.Node = n.ID
	}
	page, err := x.s.opts.Audit.Audit(x.ctx(), q)
	if err != nil {
		return err
	}
	return x.reply(api.AuditPageOf(&page))
}

// auditQuery takes the parameters; node is the value of that parameter.
func (x controlExchange) auditQuery() (q kv.AuditQuery, node string, err error) {
	q.Limit = kv.AuditDefault
	if v, ok := x.query.take("limit"); ok {
		if q.Limit, err = strconv.Atoi(v); err != nil || q.Limit < 1 || q.Limit > kv.AuditMax {
			return q, "", invalid("query: limit: want a number from 1 to " + strconv.Itoa(kv.AuditMax))
		}
	}
	if q.Since, err = x.queryTime("since"); err != nil {
		return q, "", err
	}
	if q.Before, err = x.queryTime("before"); err != nil {
		return q, "", err
	}
	node, given := x.query.take("node")
	if given && node == "" {
		return q, "", invalid("query: node: want a node's id or name")
	}
	return q, node, nil
}

// queryTime takes a parameter that is a time; zero if it is missing.
func (x controlExchange) queryTime(name string) (time.Time, error) {
	v, ok := x.query.take(name)
	if !ok {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339Nano, v)
	if err != nil {
		return time.Time{}, invalid("query: " + name + ": want a time like 2026-11-29T15:04:05Z")
	}
	return t, nil
}
