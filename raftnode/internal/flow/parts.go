package flow

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// One entry can take many seconds on a slow link. It is sent in parts, so that heartbeats and the appends of other
// shards pass between them. A link carries one such message at a time, so the receiver needs one buffer for each peer.
const (
	// splitBytesMax bounds such a message: a batch, and one entry that exceeds it.
	splitBytesMax = messageBytesMax + kv.EntryBytesMax + 64<<10
	partsMax      = splitBytesMax / (windowMin / 4)
)

var errPartLost = kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "a part of an append was lost")

// sendParts is Send for a message that is too large for the window.
func (l *Link) sendParts(a Append) {
	select {
	case l.splitting <- struct{}{}:
		defer func() { <-l.splitting }()
	case <-a.Stop:
		a.Done(nil, errStopped)
		return
	}
	var ended atomic.Bool
	end := func(resp []byte, err error) {
		if !ended.Swap(true) {
			a.Done(resp, err)
		}
	}
	var open atomic.Int64 // bytes whose part has no response yet
	open.Store(int64(len(a.Data)))
	losses := l.losses.Load()
	part := wire.Part{Message: rand.Uint64(), Total: uint64(len(a.Data))}
	for rest := a.Data; len(rest) > 0 && !ended.Load(); part.Number++ {
		size := min(len(rest), l.BatchBytes())
		part.Data, rest = rest[:size], rest[size:]
		done := func(resp []byte, err error) {
			if len(resp) > 0 || err != nil {
				end(resp, err)
			} else if open.Add(-int64(size)) == 0 {
				end(nil, errPartLost) // no part has completed the message
			}
		}
		err := l.transmit(wire.MethodAppendPart, Append{Data: part.Encode(), Stop: a.Stop, Proceed: a.Proceed, Done: done})
		if err == nil && l.losses.Load() != losses {
			err = errPartLost
		}
		if err != nil {
			end(nil, err)
		}
	}
}

// assembly collects the parts of a peer's latest message. They may arrive twice, and in any order.
type assembly struct {
	mu      sync.Mutex
	message uint64
	parts   map[uint64][]byte // by number
	bytes   uint64
}

// add returns the message once it is complete, and nil before.
func (a *assembly) add(p wire.Part) []byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.parts == nil || p.Message != a.message {
		a.message, a.parts, a.bytes = p.Message, map[uint64][]byte{}, 0
	}
	if _, twice := a.parts[p.Number]; twice {
		return nil
	}
	a.parts[p.Number] = p.Data
	a.bytes += uint64(len(p.Data))
	if a.bytes < p.Total {
		return nil
	}
	var ordered [][]byte
	for _, number := range slices.Sorted(maps.Keys(a.parts)) {
		ordered = append(ordered, a.parts[number])
	}
	a.parts = nil
	return bytes.Join(ordered, nil)
}

// Assemble returns the handler of wire.MethodAppendPart, which passes complete messages to whole.
func (all *Links) Assemble(whole peer.Handler) peer.Handler {
	return func(from kv.NodeID, req []byte, reply func([]byte, error)) {
		p, err := wire.DecodePart(req)
		if err != nil || p.Total > splitBytesMax || p.Number > partsMax {
			reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "malformed part of an append from node %s", from))
			return
		}
		if message := all.To(from).incoming.add(p); message != nil {
			whole(from, message, reply)
		} else {
			reply(nil, nil)
		}
	}
}
