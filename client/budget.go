package client

import (
	"math/rand/v2"
	"sync"
	"time"
)

// The budget of retries, in tokens. docs/writing-a-client.md describes it for all clients.
const (
	retryTokensMax       = 20
	retryTokensPerSecond = 2
	tokensPerSuccess     = 0.1
	// tokensPerRecovery is earned by a retry that succeeds. It exceeds the retry's cost, so the calls that
	// wait for a token all continue soon after the cluster has recovered.
	tokensPerRecovery = 2
)

// retryBudget keeps the retries of all calls of a client from multiplying the load on a cluster that is
// failing. The zero value is full.
type retryBudget struct {
	mu    sync.Mutex
	spent float64
	at    time.Time // when spent was last reduced by the passing of time
}

// take takes a token for a retry, and reports whether there was one.
func (b *retryBudget) take(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.After(b.at) {
		b.spent, b.at = max(0, b.spent-now.Sub(b.at).Seconds()*retryTokensPerSecond), now
	}
	if b.spent > retryTokensMax-1 {
		return false
	}
	b.spent++
	return true
}

// succeeded earns the tokens for a call that the cluster has served.
func (b *retryBudget) succeeded(retried bool) {
	earned := tokensPerSuccess
	if retried {
		earned = tokensPerRecovery
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = max(0, b.spent-earned)
}

// spread returns the pause for a Retry-After: up to half as long again, so that the clients that a node
// has refused together do not return together.
func spread(retryAfter time.Duration) time.Duration { return retryAfter + rand.N(retryAfter/2+1) }
