package client

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var renewedLease = answer(200, `{"id":"1","ttl":"6s"}`)

func TestKeepAliveOutlastsAnOutage(t *testing.T) {
	for name, outage := range map[string]step{"no connection": unreachable, "no majority": unavailable, "no response": hang, "a proxy": answer(500, "")} {
		for _, from := range []time.Duration{0, 10 * time.Second} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					began := time.Now()
					var last time.Time // renewal
					c, _ := scripted(t, 3, nil, func(r *http.Request) (*http.Response, error) {
						switch d := time.Since(began); {
						case d >= from && d < time.Hour:
							return outage(r)
						case d > time.Hour+time.Minute:
							return refuse(404, kv.CodeNotFound, kv.OutcomeNotApplied)(r)
						}
						last = time.Now()
						return renewedLease(r)
					})
					var doubts []bool
					err := c.KeepAliveNotify(t.Context(), "app", 1, func(err error) {
						doubts = append(doubts, err != nil)
						if err != nil && from > 0 && time.Since(last) >= 6*time.Second {
							t.Errorf("doubt came %s after the last renewal", time.Since(last))
						}
						if late := time.Since(began) - time.Hour; err == nil && from > 0 && late >= 6*time.Second {
							t.Errorf("renewed %s after the outage", late)
						}
					})
					if !IsNotFound(err) || !slices.Equal(doubts, []bool{true, false}) {
						t.Errorf("doubts %v, then %v", doubts, err)
					}
				})
			})
		}
	}
}

// Programs stop their work when KeepAlive returns, so it must do so before the lease can expire.
func TestKeepAliveEndsInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c, _ := scripted(t, 1, nil, func(r *http.Request) (*http.Response, error) {
			if time.Since(began) > 0 {
				return unavailable(r)
			}
			return renewedLease(r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.KeepAlive(ctx, "app", 1); CodeOf(err) != kv.CodeUnavailable || time.Since(began) >= 6*time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

func TestKeepAliveEndsAtARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := scripted(t, 1, nil, renewedLease, expired)
		if err := c.KeepAlive(t.Context(), "app", 1); !IsDenied(err) || len(s.seen) != 2 {
			t.Errorf("after %d requests: %v", len(s.seen), err)
		}
	})
}
