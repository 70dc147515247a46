package peer

import (
	"context"
	"encoding/binary"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Port is a Mesh that its owner starts and closes.
type Port interface {
	Mesh
	Start() error
	Close()
}

// Abandoner is a Mesh that can stop waiting for a peer.
type Abandoner interface {
	// Abandon fails the requests that wait for the peer's answer, as their deadlines would.
	Abandon(to kv.NodeID)
}

// Abandon implements Abandoner.
func (t *TCP) Abandon(to kv.NodeID) {
	for _, c := range t.outs.all(nil) {
		if c.link.to == to {
			c.expire(math.MaxInt64 - 1)
		}
	}
}

// Relay is a Mesh that survives broken links. It pings every member of the cluster. While one does
// not answer, but another member reaches it, requests for it go through that member (routes.go).
//
// It keeps the promises of Mesh: a request takes one way, chosen when it is sent, and is passed on
// at most once. The handler sees the node that sent it first. Releases without a Relay answer pings
// with an error, which shows that the link works. No request is relayed to or through them.
type Relay struct {
	Port
	members  func() []kv.NodeID
	log      *slog.Logger
	handlers map[Method]Handler // not changed after Start
	onSilent []func(kv.NodeID)  // likewise

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	detours   atomic.Pointer[map[kv.NodeID]kv.NodeID] // the via of each route that has one
	distances atomic.Pointer[distances]

	mu     sync.Mutex
	routes map[kv.NodeID]*route
}

// relayMethods has the method that carries the requests of each class.
var relayMethods = [classCount]Method{
	ClassRaft: MethodRelayRaft, ClassData: MethodRelayData, ClassControl: MethodRelayControl,
	ClassBulk: MethodRelayBulk, ClassWatch: MethodRelayWatch,
}

// NewRelay returns a Relay that owns direct, which must not have been started. members returns the
// nodes of the cluster and must not block.
func NewRelay(direct Port, members func() []kv.NodeID, log *slog.Logger) *Relay {
	r := &Relay{Port: direct, members: members, log: log, handlers: map[Method]Handler{}, routes: map[kv.NodeID]*route{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.detours.Store(&map[kv.NodeID]kv.NodeID{})
	r.distances.Store(&distances{})
	r.Handle(MethodPing, func(_ kv.NodeID, _ []byte, reply func([]byte, error)) { reply(nil, nil) })
	for class, m := range relayMethods {
		direct.Handle(m, func(from kv.NodeID, req []byte, reply func([]byte, error)) {
			r.onRelayed(Class(class), from, req, reply)
		})
	}
	return r
}

// Start starts the direct mesh and the pings.
func (r *Relay) Start() error {
	if err := r.Port.Start(); err != nil {
		return err
	}
	r.wg.Go(r.run)
	return nil
}

// Close ends the pings and closes the direct mesh.
func (r *Relay) Close() {
	r.cancel()
	r.wg.Wait()
	r.Port.Close()
}

// Handle implements Mesh.
func (r *Relay) Handle(m Method, h Handler) {
	r.Port.Handle(m, h)
	r.handlers[m] = h
}

// OnUnreachable implements Mesh. A refused connection means nothing while another node reaches the
// peer: firewalls refuse connections, too.
func (r *Relay) OnUnreachable(f func(kv.NodeID)) {
	r.Port.OnUnreachable(func(node kv.NodeID) {
		if r.via(node) == 0 {
			f(node)
		}
	})
}

// OnSilent registers a callback for the moment when a member has not answered on any way for about a
// second, while most members do: it is probably paused, or its machine is lost. Call it before Start. The
// callback must not block.
func (r *Relay) OnSilent(f func(kv.NodeID)) { r.onSilent = append(r.onSilent, f) }

func (r *Relay) via(to kv.NodeID) kv.NodeID { return (*r.detours.Load())[to] }

// Send implements Mesh.
func (r *Relay) Send(to kv.NodeID, m Method, req []byte, deadline time.Time, done func([]byte, error)) {
	if via := r.via(to); via != 0 {
		r.sendThrough(via, to, m, req, deadline, done)
		return
	}
	r.Port.Send(to, m, req, deadline, done)
}

// A relayed request is, little-endian:
//
//	format  u8   relayFormat
//	from    u64
//	to      u64
//	method  u16
//	left    u32  microseconds until the deadline
//	request
const (
	relayFormat      = 1
	relayHeaderBytes = 23
)

func (r *Relay) sendThrough(via, to kv.NodeID, m Method, req []byte, deadline time.Time, done func([]byte, error)) {
	out := append(make([]byte, 0, relayHeaderBytes+len(req)), relayFormat)
	out = binary.LittleEndian.AppendUint64(out, uint64(r.Self()))
	out = binary.LittleEndian.AppendUint64(out, uint64(to))
	out = binary.LittleEndian.AppendUint16(out, uint16(m))
	out = binary.LittleEndian.AppendUint32(out, leftOf(time.Until(deadline)))
	r.Port.Send(via, relayMethods[ClassOf(m)], append(out, req...), deadline, done)
}

// onRelayed serves a request that has come through another node, or passes on one of its sender.
func (r *Relay) onRelayed(class Class, sender kv.NodeID, req []byte, reply func([]byte, error)) {
	refuse := func(format string, args ...any) {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, format, args...))
	}
	if len(req) < relayHeaderBytes || req[0] != relayFormat {
		refuse("malformed relayed request from node %s", sender)
		return
	}
	from, to := kv.NodeID(binary.LittleEndian.Uint64(req[1:])), kv.NodeID(binary.LittleEndian.Uint64(req[9:]))
	m, left := Method(binary.LittleEndian.Uint16(req[17:])), time.Duration(binary.LittleEndian.Uint32(req[19:]))*time.Microsecond
	switch handler := r.handlers[m]; {
	case ClassOf(m) != class || from == 0 || from == r.Self():
		refuse("malformed relayed request from node %s", sender)
	case to != r.Self() && from != sender:
		refuse("the request of node %s for node %s was passed on before", from, to)
	case to != r.Self():
		r.Port.Send(to, relayMethods[class], req, time.Now().Add(left), reply)
	case handler == nil:
		refuse("method %d is not served by node %s", m, to)
	default:
		handler(from, req[relayHeaderBytes:], reply)
	}
}
