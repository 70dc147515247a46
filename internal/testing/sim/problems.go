package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// quietWithin bounds how long alarms may outlast their causes.
const quietWithin = 2 * time.Minute

// lasting has the problems that are true long after their faults.
var lasting = map[string]bool{
	"clock-jumped": true, "shard-time-ahead": true, "disk-damaged": true, "node-restarting": true, "node-restored": true,
	"node-cloned": true, // a restored node whose clock went back, if the node that knew its runs has restarted too
}

// problems returns what an operator who asks a node is told.
func (n *Node) problems() ([]kv.Problem, error) {
	running := n.server()
	if running == nil {
		return nil, fmt.Errorf("%s is down", n.name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), askWithin)
	defer cancel()
	return running.Control().Problems(ctx)
}

// falseAlarm describes an alarm of a cluster without faults, "" if there is none (C14).
func (c *Cluster) falseAlarm() string {
	for _, n := range c.members() {
		problems, err := n.problems()
		if err != nil {
			return err.Error()
		}
		for _, p := range problems {
			// A node may be lost with its disk, also while it is draining. No operator has removed it.
			lost := (p.Code == "node-dead" || p.Code == "node-draining") && !c.idsOfMembers()[p.Node]
			if !lost && !lasting[p.Code] {
				return fmt.Sprintf("%s reports %s: %s", n.name, p.Code, p.Summary)
			}
		}
		if unready := n.unready(); unready != "" {
			return n.name + " is not ready: " + unready
		}
	}
	return ""
}

// unready describes the first check of readiness that fails, "" if the node is ready.
func (n *Node) unready() string {
	running := n.server()
	if running == nil {
		return "it is down"
	}
	for _, check := range running.Ready(context.Background()) {
		if !check.OK {
			return check.Name + ": " + check.Detail
		}
	}
	return ""
}
