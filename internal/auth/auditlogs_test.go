package auth

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// auditCluster is a set of nodes on a simulated network.
type auditCluster struct {
	*simnet.Network
	t     *testing.T
	nodes []kv.NodeInfo
	all   map[kv.NodeID]*AuditLogs
	now   time.Time
}

// newAuditCluster starts nodes 1 to n. The last one keeps no log.
func newAuditCluster(t *testing.T, n int) *auditCluster {
	net := &auditCluster{Network: simnet.New(1), t: t, all: map[kv.NodeID]*AuditLogs{}, now: time.Unix(1_700_000_000, 0)}
	t.Cleanup(net.Close)
	for i := 1; i <= n; i++ {
		id := kv.NodeID(i)
		net.nodes = append(net.nodes, kv.NodeInfo{ID: id, Name: fmt.Sprintf("node%d", i)})
		mesh := net.Node(id)
		s := survey.New(mesh, func() []kv.NodeInfo { return net.nodes })
		t.Cleanup(s.Close)
		tr := NewAuditLogs(s)
		net.all[id] = tr
		if err := mesh.Start(); err != nil {
			t.Fatal(err)
		}
		if i == n {
			continue
		}
		log, err := audit.Open(audit.Options{Path: filepath.Join(t.TempDir(), "audit.log"), Now: func() time.Time { net.now = net.now.Add(time.Second); return net.now }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = log.Close() })
		tr.log.Store(log)
	}
	return net
}

// record adds an entry at a node, a second after the previous one.
func (net *auditCluster) record(id kv.NodeID, target string) {
	net.t.Helper()
	if err := net.all[id].log.Load().Record(audit.Entry{Node: id.String(), Name: "app", Method: "POST", Route: "/v1/rebalance", Target: target, Status: 202}); err != nil {
		net.t.Fatal(err)
	}
}

func (net *auditCluster) at(id kv.NodeID, q kv.AuditQuery) (kv.AuditPage, string) {
	net.t.Helper()
	page, err := net.all[id].Audit(net.t.Context(), q)
	if err != nil {
		net.t.Fatal(err)
	}
	var words []string
	for _, e := range page.Entries {
		words = append(words, e.NodeName+"/"+e.Target)
	}
	return page, strings.Join(words, " ")
}

func TestAuditMergesNodes(t *testing.T) {
	net := newAuditCluster(t, 4)
	for i := range 9 {
		net.record(kv.NodeID(i%3+1), fmt.Sprint(i))
	}
	const last = "node3/8 node2/7 node1/6 node3/5"
	for id := range kv.NodeID(4) {
		page, got := net.at(id+1, kv.AuditQuery{Limit: 4})
		if got != last || !page.More || len(page.Missing) != 1 || page.Missing[0].Name != "node4" || !strings.Contains(page.Missing[0].Why, "--auth") {
			t.Errorf("at node %d: %s, %+v", id+1, got, page)
		}
	}
	page, got := net.at(1, kv.AuditQuery{Limit: 100})
	if want := last + " node2/4 node1/3 node3/2 node2/1 node1/0"; got != want || page.More {
		t.Errorf("%s, more %t", got, page.More)
	}
	e := page.Entries[8]
	if e.Node != 1 || e.Seq != 1 || e.TokenName != "app" || e.Method != "POST" || e.Route != "/v1/rebalance" || e.Status != 202 || len(e.Hash) != 64 {
		t.Errorf("%+v", e)
	}
	if page, got := net.at(1, kv.AuditQuery{Limit: 100, Node: 2}); got != "node2/7 node2/4 node2/1" || len(page.Missing) != 0 {
		t.Errorf("of one node: %s, %+v", got, page.Missing)
	}
	net.Down(3, simnet.Killed)
	page, got = net.at(1, kv.AuditQuery{Limit: 2})
	if got != "node2/7 node1/6" || len(page.Missing) != 2 || page.Missing[0].Name != "node3" || page.Missing[0].Node != 3 || page.Missing[0].Why == "" {
		t.Errorf("without a node: %s, %+v", got, page.Missing)
	}
	for _, node := range []kv.NodeID{3, 4, 9} {
		if _, err := net.all[1].Audit(t.Context(), kv.AuditQuery{Limit: 1, Node: node}); kv.CodeOf(err) != kv.CodeUnavailable {
			t.Errorf("of node %d alone: %v", node, err)
		}
	}
}

// TestAuditPagesMissNothing: all pages together contain every entry once and in order, however
// unevenly the nodes' logs are filled, and even if a node's page is cut because of its size.
func TestAuditPagesMissNothing(t *testing.T) {
	net := newAuditCluster(t, 4)
	long := strings.Repeat("l", 50_000) // 20 of them are a node's page
	for i := range 150 {
		switch {
		case i%3 == 0:
			net.record(1, fmt.Sprint(i, long))
		case i < 100:
			net.record(2, fmt.Sprint(i))
		default:
			net.record(3, fmt.Sprint(i))
		}
	}
	for _, limit := range []int{7, 40, 1000} {
		next := 149
		for q := (kv.AuditQuery{Limit: limit}); ; {
			page, _ := net.at(2, q)
			for _, e := range page.Entries {
				if got := strings.TrimRight(e.Target, "l"); got != fmt.Sprint(next) {
					t.Fatalf("limit %d: entry %q, want %d", limit, got, next)
				}
				next--
			}
			if !page.More {
				break
			}
			q.Before = page.Entries[len(page.Entries)-1].Time
		}
		if next != -1 {
			t.Errorf("limit %d: the pages end before entry %d", limit, next)
		}
	}
}

func TestAuditRefusesBadLimits(t *testing.T) {
	net := newAuditCluster(t, 2)
	for _, limit := range []int{0, -1, kv.AuditMax + 1} {
		if _, err := net.all[2].pages.Ask(t.Context(), 1, audit.Query{Limit: limit}); kv.CodeOf(err) != kv.CodeInvalid {
			t.Errorf("limit %d: %v", limit, err)
		}
	}
}
