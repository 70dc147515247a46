package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// combining is a client that combines all calls that it can, behind a proxy that counts the requests for
// one path and may refuse them.
type combining struct {
	*Client
	lanes    lanes
	requests atomic.Int32
	refusing atomic.Bool
}

func newCombining(t *testing.T, path string) *combining {
	c := &combining{}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: newEdge(t, testNode).address()})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == path && c.requests.Add(1) > 0 && c.refusing.Load() {
			http.Error(w, "no", http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	var err error
	if c.Client, err = New(Config{Endpoints: []string{front.URL}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.routes.denied, c.routes.last = true, time.Now().Add(time.Hour) // keep this table
	c.routes.table.Store(&routeTable{fetched: time.Now(), starts: []string{""}, leaders: []leader{{lanes: &c.lanes}}, batchesServed: true})
	c.gets.Store(combineFrom)
	c.puts.Store(combineFrom)
	return c
}

// resume ends the lane's pause, and reports whether there was one.
func (l *lane[R]) resume() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	paused := !l.pausedUntil.IsZero()
	l.pausedUntil = time.Time{}
	return paused
}

func TestCombinedGetsKeepTheirOutcomes(t *testing.T) {
	c := newCombining(t, "/v1/query")
	for key, value := range map[string]string{"empty": "", "bytes\xff": "\xff", "quoted": `"q"`, "typed": "v"} {
		o := PutOptions{}
		if key == "typed" {
			o = PutOptions{TTL: time.Hour, ContentType: "text/plain"}
		}
		if _, err := c.Put(t.Context(), key, []byte(value), o); err != nil {
			t.Fatal(err)
		}
	}
	keys := []string{"empty", "bytes\xff", "typed", "missing", "quoted"}
	items, errs := make([]Item, len(keys)), make([]error, len(keys))
	for i, key := range keys {
		items[i], errs[i] = c.Get(t.Context(), key, ReadOptions{})
	}
	for round, n := range []int{4, 5, 5} { // without escapes, with them, and refused
		c.refusing.Store(round == 2)
		c.requests.Store(0)
		waitFor(t, func() bool {
			var all sync.WaitGroup
			for i := range 8 * n {
				all.Go(func() {
					item, err := c.Get(t.Context(), keys[i%n], ReadOptions{})
					if !reflect.DeepEqual(item, items[i%n]) || fmt.Sprint(err) != fmt.Sprint(errs[i%n]) {
						t.Errorf("%+v, %v; want %+v, %v", item, err, items[i%n], errs[i%n])
					}
				})
			}
			all.Wait()
			return c.lanes.gets.resume() == c.refusing.Load() && c.requests.Load() > 0
		})
	}
}

// Single gets would cost a busy node even more, so a query gets as long as they do. The node's own limit
// follows its load.
func TestBusyNodeGetsLongerForAQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var takes, limit time.Duration
		c, err := New(Config{Endpoints: []string{"a:1"}, Transport: step(func(r *http.Request) (*http.Response, error) {
			limit, _ = time.ParseDuration(r.Header.Get("Quorate-Timeout"))
			select {
			case <-time.After(takes):
			case <-r.Context().Done():
				return nil, r.Context().Err()
			}
			return answer(http.StatusOK, `{"gets":[{"found":false,"key":"k"}],"ranges":[]}`, "Quorate-Shard", "2")(r)
		})})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for _, query := range []struct {
			usual, takes, limit time.Duration // in milliseconds
			answered            bool
		}{{0, 1, 500, true}, {0, 1500, 500, true}, {200, 1, 900, true}, {5000, 2500, 1800, false}} {
			takes = query.takes * time.Millisecond
			m := &member[Item]{key: "k", deadline: time.Now().Add(time.Minute)}
			if !c.sendGets([]*member[Item]{m}, query.usual*time.Millisecond) {
				t.Errorf("%+v: the gets would go alone", query)
			}
			aside := c.endpoints.given[0].asideUntil.Load() != 0
			if m.answered != query.answered || aside == query.answered || limit != query.limit*time.Millisecond {
				t.Errorf("%+v: answered %t with a limit of %s; the node is avoided: %t", query, m.answered, limit, aside)
			}
		}
	})
}

func TestCloseLetsCombinedGetsFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := scripted(t, 1, nil, func(r *http.Request) (*http.Response, error) {
			if time.Sleep(100 * time.Millisecond); r.Context().Err() != nil {
				return nil, r.Context().Err()
			}
			return answer(http.StatusOK, `{"gets":[{"found":true,"key":"k","version":"1"}],"ranges":[]}`, "Quorate-Shard", "2")(r)
		})
		time.AfterFunc(50*time.Millisecond, func() { c.Close() })
		m := &member[Item]{key: "k", deadline: time.Now().Add(time.Minute)}
		if c.sendGets([]*member[Item]{m}, 0); !m.answered || m.err != nil {
			t.Errorf("answered %t: %v", m.answered, m.err)
		}
		alone := func(ctx context.Context) (Item, error) { return c.get(ctx, "k", ReadOptions{}) }
		if _, err := by(t.Context(), m.deadline, alone); err != nil {
			t.Errorf("a get that has waited for its group: %v", err)
		}
		if _, err := alone(t.Context()); !errors.Is(err, errClosed) {
			t.Errorf("a later get: %v", err)
		}
	})
}
