package admission

import "context"

// Origin says where a call comes from.
type Origin uint8

// The origins.
const (
	FromClient Origin = iota
	FromPeer          // another node has forwarded it, and bounds such calls itself
	FromNode          // background work
)

// Holder is a share of a budget that a call gives up while it waits for a shard.
type Holder interface {
	// Park frees the share. It is called at most once, from any goroutine, under the queue's lock.
	Park()
	// Resume takes the share back, even if the budget is full. Call.End calls it after a Park.
	Resume()
}

// Call is the context of one call of the data plane. It names the sender, and what the request holds. Its owner
// sets the exported fields before the call, leaves what they refer to alone during it, and then calls End.
type Call struct {
	context.Context
	Queue  *Queue // may be nil
	Origin Origin
	Sender Sender

	Ticket *Ticket // may be nil, as may the holders
	Place  Holder  // among the requests in flight
	Memory Holder
	Bytes  int64 // in Memory
	Paced  bool  // the request has respected Queue.BytesFree, so it is not refused for its bytes

	// Guarded by Queue.mu.
	latest                    *shard // of its visits
	visits, failing           int
	placeParked, memoryParked bool
	ended                     bool
}

type callKey struct{}

// Value implements context.Context.
func (c *Call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// End takes back the shares that the call has parked. It does not take back its turn in the queue.
func (c *Call) End() {
	if c.Queue == nil {
		return
	}
	c.Queue.mu.Lock()
	c.ended = true
	c.Queue.mu.Unlock()
	if c.placeParked {
		c.Place.Resume()
	}
	if c.memoryParked {
		c.Memory.Resume()
	}
}

func parkOnce(h Holder, parked *bool) {
	if h != nil && !*parked {
		*parked = true
		h.Park()
	}
}

// SenderOf returns the sender that a context names. It reports false unless the call is for a client of this node.
func SenderOf(ctx context.Context) (Sender, bool) {
	if c, ok := ctx.Value(callKey{}).(*Call); ok && c.Origin == FromClient {
		return c.Sender, true
	}
	return Sender{}, false
}
