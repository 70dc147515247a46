package server

import (
	"fmt"
	"strings"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

var lacks = map[admission.Lack]struct{ what, remedy string }{
	admission.LackCPU:   {"it lacks CPU time", "give the node more processors"},
	admission.LackLog:   {"its disks or links cannot write the logs any faster", "use faster disks or links"},
	admission.LackPeers: {"the nodes that it forwards requests to are overloaded", "see the problems of those nodes"},
}

// Queue returns the node's admission queue.
func (n *Node) Queue() *admission.Queue { return n.queue }

// overloadProblems returns the problem of a node that has more requests than it can serve, if it has.
func overloadProblems(node kv.NodeID, name string, o *admission.Overload) []kv.Problem {
	if o == nil {
		return nil
	}
	lack := lacks[o.Lack]
	summary := fmt.Sprintf("node %s is overloaded: %s", name, lack.what)
	if o.Refused > 0 {
		summary += fmt.Sprintf("; it has refused %d requests", o.Refused)
	}
	var senders []string
	add := func(format string, s admission.Share) {
		if s.Name != "" {
			senders = append(senders, fmt.Sprintf(format+" (%d %%)", s.Name, s.Percent))
		}
	}
	add("token %q", o.Token)
	add("keyspace %q", o.Keyspace)
	add("address %s", o.Address)
	if len(senders) > 0 {
		summary += "; the top senders are " + strings.Join(senders, ", ")
	}
	return []kv.Problem{{
		Code: "overloaded", Severity: kv.SeverityWarning, Node: node, SinceMs: o.Since.UnixMilli(), Summary: summary,
		Help: "slow that sender down or give it a new token with a --rate; otherwise add nodes, or " + lack.remedy,
	}}
}
