package admission

// Lane separates kinds of work, so that a flood of one kind leaves the others their share. The numbers
// are sent to other nodes.
type Lane uint32

// The lanes. Only requests in LaneSmall are refused as soon as the usual wait is over.
const (
	LaneSmall     Lane = iota // ordinary requests
	LaneLarge                 // large values and batches: build tools repeat none that is refused
	LaneUrgent                // renewals, and the later steps of a transaction that holds locks
	LaneHandshake             // TLS handshakes
)

// Sender says whose share a request uses. Any of the names may be empty.
type Sender struct {
	Lane                     Lane
	Token, Keyspace, Address string
	// Patient is set if the client repeats no refused request. It then waits as long as its deadline allows.
	Patient bool
}

// Waits reports whether a request should be sent again when another node has refused it.
func (s Sender) Waits() bool { return s.Patient || s.Lane != LaneSmall }

// Costs are counted in small reads or writes. They are rough: the limit corrects for the rest.
const (
	CostScan      = 4
	CostHandshake = 4
	costMax       = 16
	bytesPerCost  = 16 << 10
	opsPerCost    = 16
)

// Cost returns the cost of a request with so many operations and bytes.
func Cost(ops int, bytes int64) int {
	return int(min(1+int64(ops/opsPerCost)+bytes/bytesPerCost, costMax))
}

// LaneOf returns the lane for an ordinary request of a cost.
func LaneOf(cost int) Lane {
	if cost > CostScan {
		return LaneLarge
	}
	return LaneSmall
}
