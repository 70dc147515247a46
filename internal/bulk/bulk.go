// Package bulk reads and writes many keys through a client. Backups, imports and exports share it.
package bulk

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/task"
)

const (
	// Patience is for how long a request is repeated, in addition to what the client does. A job
	// of hours must not end because a shard has had no leader for half a minute.
	Patience = 2 * time.Minute
	// Pause is the least time between these requests. A longer Retry-After replaces it, and jitter is added.
	Pause = time.Second
)

// Progress counts keys, for a progress bar.
type Progress struct{ Done, Total atomic.Int64 }

// Patiently calls do again while it fails with an error that may pass.
func Patiently(ctx context.Context, do func() error) error {
	for began := time.Now(); ; {
		err := do()
		var e *client.Error
		if !errors.As(err, &e) || !e.Retryable || time.Since(began) > Patience {
			return err
		}
		if least := max(Pause, e.RetryAfter); !task.Pause(ctx, least+rand.N(least/2)) {
			return err
		}
	}
}

// Page reads a page of a range, patiently.
func Page(ctx context.Context, c *client.Client, r client.Range, cursor string) (page client.Page, err error) {
	err = Patiently(ctx, func() error {
		page, err = c.Page(ctx, r, cursor)
		return err
	})
	return page, err
}
