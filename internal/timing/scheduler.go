package timing

// These factors estimate how often a piece of work waits for a processor. They turn the delay of
// Go's scheduler into the time that the work loses, or back.
const (
	// WaitsPerRefusal is for a request on its way to a refusal. That time counts as part of its wait.
	WaitsPerRefusal = 2
	// WaitsPerPing is for a ping and its response.
	WaitsPerPing = 4
	// WaitsPerMessage is for a Raft message, or a write to the log.
	WaitsPerMessage = 10
	// WaitsPerRead is for a follower's read. That time does not show that the replica lags, and
	// forwarding the read would cost more CPU time still.
	WaitsPerRead = 16
)
