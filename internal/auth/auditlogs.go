package auth

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// auditWait bounds how long nodes are waited for, and how long one reads its log.
	auditWait = 3 * time.Second
	// auditAsksMax bounds the nodes that are queried concurrently, each of which may answer
	// with a page. auditReadsMax bounds the pages that are read concurrently for other nodes.
	auditAsksMax  = 8
	auditReadsMax = 4
)

// AuditLogs reads the audit logs of all nodes. Each node keeps its own and serves it to the
// others. Requests from peers are refused until Start has opened the log.
type AuditLogs struct {
	self   kv.NodeID
	mesh   peer.Mesh
	nodes  func() []kv.NodeInfo      // with id and name
	log    atomic.Pointer[audit.Log] // nil if there is none, or not yet
	reads  chan struct{}             // one slot for each concurrent read for another node
	life   context.Context
	cancel context.CancelFunc

	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup // Go only under mu while not closed
}

// NewAuditLogs returns audit logs that can be registered at the peer port before the node runs.
func NewAuditLogs() *AuditLogs {
	t := &AuditLogs{reads: make(chan struct{}, auditReadsMax)}
	t.life, t.cancel = context.WithCancel(context.Background())
	return t
}

// members returns the ids and names that this node knows. It does not need the meta leader.
func members(s *meta.State) (out []kv.NodeInfo) {
	for _, m := range s.Members() {
		out = append(out, kv.NodeInfo{ID: kv.NodeID(m.Id), Name: m.Name})
	}
	return out
}

// Close cancels the reads for other nodes and waits for them.
func (t *AuditLogs) Close() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.cancel()
	t.wg.Wait()
}

// Serve serves another node. It runs on the mesh's goroutine.
func (t *AuditLogs) Serve(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	var q audit.Query
	if err := json.Unmarshal(req, &q); err != nil || q.Limit < 1 || q.Limit > kv.AuditMax {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a valid audit log query"))
		return
	}
	select {
	case t.reads <- struct{}{}:
	default:
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "too many concurrent reads of the audit log"))
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		<-t.reads
		reply(nil, kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "the node is shutting down"))
		return
	}
	t.wg.Go(func() {
		defer func() { <-t.reads }()
		ctx, cancel := context.WithTimeout(t.life, auditWait)
		defer cancel()
		page, err := t.own(ctx, q)
		if err != nil {
			reply(nil, err)
			return
		}
		reply(json.Marshal(page))
	})
}

// own reads the log of this node.
func (t *AuditLogs) own(ctx context.Context, q audit.Query) (audit.Page, error) {
	log := t.log.Load()
	if log == nil {
		return audit.Page{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "the node keeps no audit log: it was started without --auth, or is still starting")
	}
	return log.Newest(ctx, q)
}

// ask reads the log of a node.
func (t *AuditLogs) ask(ctx context.Context, node kv.NodeID, q audit.Query) (audit.Page, error) {
	if node == t.self {
		return t.own(ctx, q)
	}
	req, err := json.Marshal(q)
	if err != nil {
		return audit.Page{}, err
	}
	answer, err := peer.Call(ctx, t.mesh, node, peer.MethodAudit, req)
	if err != nil {
		return audit.Page{}, err
	}
	var page audit.Page
	if err := json.Unmarshal(answer, &page); err != nil {
		return audit.Page{}, fmt.Errorf("decode its answer: %w", err)
	}
	return page, nil
}

// Audit returns the newest entries of all nodes that match q, and names the nodes that are missing.
func (t *AuditLogs) Audit(ctx context.Context, q kv.AuditQuery) (kv.AuditPage, error) {
	wait := auditWait
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)*3/4) // leave time to answer
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	nodes := t.nodes()
	if q.Node != 0 {
		nodes = slices.DeleteFunc(nodes, func(n kv.NodeInfo) bool { return n.ID != q.Node })
	}
	sum := newAuditSum(q.Limit)
	var asks sync.WaitGroup
	slots := make(chan struct{}, auditAsksMax)
	for i := range nodes {
		slots <- struct{}{}
		asks.Go(func() {
			defer func() { <-slots }()
			page, err := t.ask(ctx, nodes[i].ID, audit.Query{Limit: q.Limit, Since: q.Since, Before: q.Before})
			sum.add(&nodes[i], &page, err)
		})
	}
	asks.Wait()
	page := sum.page
	if q.Node != 0 && sum.answers == 0 {
		why := "unknown node"
		if len(page.Missing) > 0 {
			why = page.Missing[0].Why
		}
		return kv.AuditPage{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "the audit log of node %s: %s", q.Node, why)
	}
	slices.SortFunc(page.Missing, func(a, b kv.AuditGap) int { return cmp.Compare(a.Name, b.Name) })
	return page, nil
}

// auditSum merges the pages of nodes as they arrive, and holds no more than one page.
type auditSum struct {
	limit   int
	mu      sync.Mutex
	page    kv.AuditPage
	floor   time.Time // a node's page ends here: entries from before may be incomplete
	answers int
}

func newAuditSum(limit int) *auditSum { return &auditSum{limit: limit} }

func (s *auditSum) add(n *kv.NodeInfo, p *audit.Page, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	gap := func(why string) {
		s.page.Missing = append(s.page.Missing, kv.AuditGap{Node: n.ID, Name: n.Name, Why: why})
	}
	if err != nil {
		gap(whyMissing(err))
		return
	}
	s.answers++
	if p.Damaged > 0 {
		gap(fmt.Sprintf("%d lines are damaged; run 'quorate audit verify' on the log's files", p.Damaged))
	}
	for i := range p.Entries {
		s.page.Entries = append(s.page.Entries, auditEntry(n, &p.Entries[i]))
	}
	if last := len(p.Entries) - 1; p.More && last >= 0 {
		s.page.More = true
		if end := p.Entries[last].Time; end.After(s.floor) {
			s.floor = end
		}
	}
	s.cut()
}

// cut sorts the entries and drops those below the floor or beyond the limit.
func (s *auditSum) cut() {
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

// whyMissing returns the reason why a node's log was not read.
func whyMissing(err error) string {
	if e := kv.AsError(err); e.Detail != "" {
		return e.Detail
	}
	return err.Error()
}

func auditEntry(n *kv.NodeInfo, e *audit.Logged) kv.AuditEntry {
	return kv.AuditEntry{
		Node: n.ID, NodeName: n.Name, Seq: e.Seq, Time: e.Time, Unlogged: e.Unlogged, Token: e.Token, TokenName: e.Name,
		Method: e.Method, Route: e.Route, Target: e.Target, From: e.From, Status: e.Status, Code: e.Code, Outcome: e.Outcome, Hash: e.Hash,
	}
}
