//go:build planted

package adapter

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/planted"
)

// The fault of a process is planted before this runs.
func init() {
	switch {
	case planted.On(planted.ApplyBeforeSync):
		awaitOwnWrite = func(*ownWrite, uint64) {}
	case planted.On(planted.CommitBeforeSync):
		durableIndex = func(_ *ownWrite, index uint64) uint64 { return index }
	case planted.On(planted.HeartbeatFastPath):
		transportOf = func(t *transport) raft.Transport { return fastTransport{t} }
		deliverAppend = deliverByFastPath
	case planted.On(planted.LostAsNotApplied):
		for i := range raftErrors {
			if row := &raftErrors[i]; errors.Is(row.err, raft.ErrLeadershipLost) {
				row.code, row.outcome = kv.CodeNotLeader, kv.OutcomeNotApplied
			}
		}
	}
}

// fastPaths has the library's handler of heartbeats for each transport.
var fastPaths sync.Map

type fastTransport struct{ *transport }

func (t fastTransport) SetHeartbeatHandler(handler func(raft.RPC)) {
	fastPaths.Store(t.transport, handler)
}

// deliverByFastPath handles a heartbeat like the library's own network transport: on the
// goroutine of a connection, concurrently with the main loop.
func deliverByFastPath(i *Instance, message any, bytes int, reply func([]byte, error)) error {
	if !IsHeartbeat(message.(*AppendRequest)) {
		return i.deliver(message, bytes, reply)
	}
	handler, _ := fastPaths.Load(i.transport)
	go func() {
		answers := make(chan raft.RPCResponse, 1)
		handler.(func(raft.RPC))(raft.RPC{Command: message, RespChan: answers})
		select {
		case answer := <-answers:
			reply(encodeResponse(answer.Response), answer.Error)
		case <-i.Stopped():
			reply(nil, ErrStopped)
		}
	}()
	return nil
}

// VerifyLeader is the library's check of leadership, which does not make a read linearizable.
func (i *Instance) VerifyLeader() error {
	if !i.Begin() {
		return ErrStopped
	}
	defer i.End()
	return i.raft.VerifyLeader().Error()
}
