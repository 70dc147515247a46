package auth

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// auditWait bounds how long a node reads its log for a query.
const auditWait = 3 * time.Second

// AuditLogs reads the audit logs of all nodes. Each node keeps its own and serves it to the
// others. Requests from peers are refused until Start has opened the log.
type AuditLogs struct {
	pages *survey.Question[audit.Query, audit.Page]
	log   atomic.Pointer[audit.Log] // nil if there is none, or not yet
}

// NewAuditLogs registers the audit log with a node's survey, before its mesh starts.
func NewAuditLogs(s *survey.Survey) *AuditLogs {
	t := &AuditLogs{}
	t.pages = survey.Register(s, peer.MethodAudit, t.own)
	return t
}

// own reads the log of this node.
func (t *AuditLogs) own(ctx context.Context, q audit.Query) (audit.Page, error) {
	if q.Limit < 1 || q.Limit > kv.AuditMax {
		return audit.Page{}, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a valid audit log query")
	}
	log := t.log.Load()
	if log == nil {
		return audit.Page{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "the node keeps no audit log: it was started without --auth, or is still starting")
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	return log.Newest(ctx, q)
}

// Audit returns the newest entries of all nodes that match q, and names the nodes that are missing.
func (t *AuditLogs) Audit(ctx context.Context, q kv.AuditQuery) (kv.AuditPage, error) {
	sum := newAuditSum(q.Limit)
	missing := t.pages.AskAll(ctx, q.Node, audit.Query{Limit: q.Limit, Since: q.Since, Before: q.Before}, sum.add)
	if q.Node != 0 && len(missing) > 0 {
		return kv.AuditPage{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "the audit log of node %s: %s", q.Node, missing[0].Why)
	}
	page := sum.page
	for _, m := range missing {
		page.Missing = append(page.Missing, kv.AuditGap(m))
	}
	slices.SortFunc(page.Missing, func(a, b kv.AuditGap) int { return cmp.Compare(a.Name, b.Name) })
	return page, nil
}

// auditSum merges the pages of nodes as they arrive, and holds no more than one page.
type auditSum struct {
	limit int
	page  kv.AuditPage
	floor time.Time // a node's page ends here: entries from before may be incomplete
}

func newAuditSum(limit int) *auditSum { return &auditSum{limit: limit} }

func (s *auditSum) add(n kv.NodeInfo, p audit.Page) {
	if p.Damaged > 0 {
		why := fmt.Sprintf("%d lines are damaged; run 'quorate audit verify' on the log's files", p.Damaged)
		s.page.Missing = append(s.page.Missing, kv.AuditGap{Node: n.ID, Name: n.Name, Why: why})
	}
	for i := range p.Entries {
		s.page.Entries = append(s.page.Entries, auditEntry(&n, &p.Entries[i]))
	}
	if last := len(p.Entries) - 1; p.More && last >= 0 {
		s.page.More = true
		if end := p.Entries[last].Time; end.After(s.floor) {
			s.floor = end
		}
	}
	s.trim()
}

// trim sorts the entries and drops those below the floor or beyond the limit.
func (s *auditSum) trim() {
	all := s.page.Entries
	slices.SortFunc(all, func(a, b kv.AuditEntry) int {
		return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(a.NodeName, b.NodeName), cmp.Compare(b.Seq, a.Seq))
	})
	keep := min(len(all), s.limit)
	for keep > 0 && all[keep-1].Time.Before(s.floor) {
		keep--
	}
	s.page.More = s.page.More || keep < len(all)
	s.page.Entries = slices.Clone(all[:keep]) // a copy, so that the dropped entries are freed
}

func auditEntry(n *kv.NodeInfo, e *audit.Logged) kv.AuditEntry {
	return kv.AuditEntry{
		Node: n.ID, NodeName: n.Name, Seq: e.Seq, Time: e.Time, Unlogged: e.Unlogged, Token: e.Token, TokenName: e.Name,
		Method: e.Method, Route: e.Route, Target: e.Target, From: e.From, Status: e.Status, Code: e.Code, Outcome: e.Outcome, Hash: e.Hash,
	}
}
