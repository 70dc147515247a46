package router

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// handlerGate limits the forwarded requests that are being served, and owns their goroutines.
type handlerGate struct {
	limits  Limits
	queue   *admission.Queue // if set, work from start gives up its place while it waits for a shard
	base    context.Context  // ends with close
	cancel  context.CancelFunc
	closing <-chan struct{}

	mu      sync.Mutex
	closed  bool
	serving int
	bytes   int
	idle    []chan func()  // of the workers that wait for a request, the latest last
	running sync.WaitGroup // requests and workers; it rises from 0 only under mu while not closed
}

func (g *handlerGate) init(limits Limits) {
	g.limits = limits
	g.base, g.cancel = context.WithCancel(context.Background())
	g.closing = g.base.Done()
}

func (g *handlerGate) close() {
	g.mu.Lock()
	g.closed = true
	for _, worker := range g.idle {
		close(worker)
	}
	g.idle = nil
	g.mu.Unlock()
	g.cancel()
	g.running.Wait()
}

// admit reserves capacity for a request of size bytes.
func (g *handlerGate) admit(size int) *kv.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed:
		return kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "this node is shutting down")
	case g.serving >= g.limits.ForwardsMax, g.bytes > 0 && g.bytes+size > g.limits.ForwardBytesMax:
		return kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "%d forwarded requests of %d bytes are being served", g.serving, g.bytes)
	}
	g.serving++
	g.bytes += size
	g.running.Add(1)
	return nil
}

func (g *handlerGate) release(size int) {
	g.mu.Lock()
	g.serving--
	g.bytes -= size
	g.mu.Unlock()
	g.running.Done()
}

// Park implements admission.Holder for one request's place. Its bytes still count.
func (g *handlerGate) Park() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.serving--
}

// Resume implements admission.Holder.
func (g *handlerGate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.serving++
}

// start runs fn on a new goroutine. It reports false if there is no room for another one.
func (g *handlerGate) start(fn func(context.Context)) bool {
	if g.admit(0) != nil {
		return false
	}
	go func() {
		defer g.release(0)
		call := &admission.Call{Context: g.base, Queue: g.queue, Origin: admission.FromNode, Place: g}
		defer call.End()
		fn(call)
	}()
	return true
}

// run serves one request on another goroutine, or refuses it at once.
func (g *handlerGate) run(r *Router, op Op, size int, reply func([]byte, error), serve func(context.Context) ([]byte, error)) {
	if refusal := g.admit(size); refusal != nil {
		if h := r.hooks.Shed; h != nil && refusal.Code == kv.CodeOverloaded {
			h(op)
		}
		reply(nil, refusal)
		return
	}
	g.dispatch(func() {
		defer g.release(size)
		began := time.Now()
		resp, err := serve(g.base)
		if h := r.hooks.Handled; h != nil {
			h(op, time.Since(began), err)
		}
		reply(resp, err)
	})
}

// idleWorkersMax bounds the goroutines that are kept for later requests. A new one has to grow its stack,
// which costs a third as much as serving a write.
const idleWorkersMax = 256

// dispatch has a worker run an admitted request. It does not block.
func (g *handlerGate) dispatch(request func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if last := len(g.idle) - 1; last >= 0 {
		g.idle[last] <- request
		g.idle = g.idle[:last]
		return
	}
	worker := make(chan func(), 1)
	worker <- request
	g.running.Go(func() {
		for request := range worker {
			request()
			g.rest(worker)
		}
	})
}

// rest keeps a worker for a later request, or ends it.
func (g *handlerGate) rest(worker chan func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed || len(g.idle) == idleWorkersMax {
		close(worker)
	} else {
		g.idle = append(g.idle, worker)
	}
}
