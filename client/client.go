package client

import (
	"context"
	"sync"
	"sync/atomic"
)

// Client talks to one cluster. Its methods may be called from any goroutines.
type Client struct {
	cfg       Config
	endpoints *endpointSet
	transport *transport
	routes    *routes // nil if the client does not follow the shard map
	guard     clusterGuard
	calls     atomic.Int64
	retries   retryBudget
	turns     turns
	warnings  warnings

	gets, puts atomic.Int32 // the calls under way that could be combined

	life   context.Context // ends with Close
	end    context.CancelFunc
	closed atomic.Bool
	once   sync.Once

	mu    sync.Mutex // orders the start of tasks and Close
	tasks sync.WaitGroup
}

// New returns a Client after checking cfg. It does not connect.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	set, err := newEndpointSet(cfg.Endpoints)
	if err != nil {
		return nil, err
	}
	c := &Client{cfg: cfg, endpoints: set, warnings: warnings{log: cfg.Logger}}
	c.turns = make(turns, max(callsPerEndpoint, min(cfg.IdleConnsPerEndpoint, 1<<20))*len(set.given))
	c.guard.verdict.Store(&clusterVerdict{unasked: len(set.given) > 1})
	c.life, c.end = context.WithCancel(context.Background())
	c.transport = newTransport(cfg)
	if cfg.RouteToLeader || !cfg.EndpointsOnly && cfg.Transport == nil {
		c.routes = newRoutes(c)
	}
	return c, nil
}

// Close ends watches, waits for keys and waits between attempts, closes idle connections and waits for what
// the client does in the background. Calls that are under way finish their attempt, also
// those that share a request; later calls are refused.
func (c *Client) Close() error {
	c.once.Do(func() {
		c.mu.Lock()
		c.closed.Store(true)
		c.mu.Unlock()
		c.end()
		c.tasks.Wait()
		c.endpoints.forget(func(string) bool { return false })
		c.transport.closeIdle()
	})
	return nil
}
