package simnet

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// SetBandwidth limits each directed link to so many bytes per second; 0 is no limit. With a limit, each
// lane also keeps its order, as a TCP connection does. It is no fault, so Heal does not change it.
func (n *Network) SetBandwidth(bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.bandwidth = bytesPerSecond
}

// SetLate delays each message from and to a node by up to d, as if the node lacked CPU time.
func (n *Network) SetLate(id kv.NodeID, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.late[id] = d
}

// Late returns the delay that SetLate has set for a node, or the greatest of all for node 0.
func (n *Network) Late(id kv.NodeID) (d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other, late := range n.late {
		if id == 0 || id == other {
			d = max(d, late)
		}
	}
	return d
}

// arrivalLocked reserves a message's time on its link, and returns when the message arrives.
func (n *Network) arrivalLocked(l *lane, m *message, delay time.Duration) time.Time {
	now := time.Now()
	if n.bandwidth == 0 {
		return now.Add(delay)
	}
	key := linkKey{m.from.id, m.to.id}
	alone := time.Duration(len(m.payload)) * time.Second / time.Duration(n.bandwidth)
	behindAll := max(n.busyUntil[key].Sub(now), 0) + alone
	n.busyUntil[key] = now.Add(behindAll)
	// Connections share a link, so a lane does not wait for the backlog of another one. It gets half the bandwidth.
	shared := max(l.busyUntil.Sub(now), 0) + 2*alone
	l.busyUntil = now.Add(min(behindAll, shared))
	if due := l.busyUntil.Add(delay); due.After(l.lastDue) {
		l.lastDue = due
	}
	return l.lastDue
}
