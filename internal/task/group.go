package task

import (
	"context"
	"sync"
)

// Group owns goroutines until Close. Unlike a sync.WaitGroup, it may be given work while it closes.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.RWMutex // orders Go and Close
	running sync.WaitGroup
}

// NewGroup returns an empty Group. The caller must call Close.
func NewGroup() *Group {
	ctx, cancel := context.WithCancel(context.Background())
	return &Group{ctx: ctx, cancel: cancel}
}

// Go runs f on a new goroutine, with the group's context. After Close it does not, and reports false.
func (g *Group) Go(f func(context.Context)) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.running.Go(func() { f(g.ctx) })
	return true
}

// Close ends the group's context and waits for its goroutines.
func (g *Group) Close() {
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.running.Wait()
}
