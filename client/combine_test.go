package client

import (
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

func TestCombinedGetsKeepTheirOutcomes(t *testing.T) {
	e := newEdge(t, testNode)
	var queries atomic.Int32
	var refusing atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: e.address()})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/query" && queries.Add(1) > 0 && refusing.Load() {
			http.Error(w, "no", http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer front.Close()
	c, err := New(Config{Endpoints: []string{front.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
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
	c.routes.denied, c.routes.last = true, time.Now().Add(time.Hour) // keep this table
	c.routes.table.Store(&routeTable{fetched: time.Now(), starts: []string{""}, leaders: []leader{{}}})
	c.combiner.gets.Store(combineFrom)
	for round, n := range []int{4, 5, 5} { // without escapes, with them, and refused
		refusing.Store(round == 2)
		queries.Store(0)
		waitFor(t, func() bool {
			c.combiner.pausedUntil.Store(0)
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
			return queries.Load() > 0 && (c.combiner.pausedUntil.Load() != 0) == refusing.Load()
		})
	}
}

// Single gets would cost a busy node even more, so the time limit of a query follows its load.
func TestBusyNodeGetsLongerForAQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var takes time.Duration
		c, err := New(Config{Endpoints: []string{"a:1"}, Transport: step(func(r *http.Request) (*http.Response, error) {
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
		c.routes = nil
		for _, query := range []struct {
			ms       time.Duration
			answered bool
		}{{1, true}, {400, false}, {200, true}, {400, true}, {800, false}} {
			takes = query.ms * time.Millisecond
			if c.sendGroup(&getGroup{keys: []string{"k"}}) != query.answered {
				t.Errorf("a query that takes %s: want answered = %t", takes, query.answered)
			}
		}
	})
}
