package server

import (
	"fmt"
	"strings"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// overloadProblems returns the problem of a node that has more requests than it can serve, if it has.
func overloadProblems(node kv.NodeID, name string, o *admission.Overload) []kv.Problem {
	if o == nil {
		return nil
	}
	lack, remedy := "CPU time", "give the node more processors"
	if o.Logs {
		lack, remedy = "speed of the disks or links that its logs are written to", "use faster disks or links"
	}
	summary := fmt.Sprintf("node %s is overloaded: it lacks %s", name, lack)
	if o.Refused > 0 {
		summary += fmt.Sprintf(", and has refused %d requests", o.Refused)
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
		summary += "; the greatest senders are " + strings.Join(senders, ", ")
	}
	return []kv.Problem{{
		Code: "overloaded", Severity: kv.SeverityWarning, Node: node, SinceMs: o.Since.UnixMilli(), Summary: summary,
		Help: "slow that sender down or give its token a rate; otherwise add nodes, or " + remedy,
	}}
}
