package client

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// clusters is a transport for nodes that each belong to a cluster, or are down.
type clusters struct {
	mu     sync.Mutex
	of     map[string]string // by host; "" = down
	served []string          // the cluster of each request that was not refused
	before step              // if set, it takes the next such request
}

func (f *clusters) set(hostsAndClusters ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := 0; i < len(hostsAndClusters); i += 2 {
		f.of[hostsAndClusters[i]] = hostsAndClusters[i+1]
	}
}

func (f *clusters) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	cluster, want := f.of[r.URL.Hostname()], r.Header.Get(headerExpectCluster)
	next := answer(204, "", headerCluster, cluster)
	switch {
	case cluster == "":
		next = unreachable
	case cluster == "hangs":
		next = hang
	case want != "" && want != cluster:
		next = refuse(421, kv.CodeWrongCluster, kv.OutcomeNotApplied, headerCluster, cluster)
	case r.URL.Opaque != "/livez":
		if f.served = append(f.served, cluster); f.before != nil {
			next, f.before = f.before, nil
		}
	}
	f.mu.Unlock()
	return next(r)
}

// withClusters runs a test on virtual time with a client of the endpoints a, b and c, or as many as
// there are clusters.
func withClusters(t *testing.T, ids []string, test func(t *testing.T, c *Client, f *clusters)) {
	synctest.Test(t, func(t *testing.T) {
		f := &clusters{of: map[string]string{}}
		cfg := Config{Transport: f}
		for i, id := range ids {
			f.of["abc"[i:i+1]] = id
			cfg.Endpoints = append(cfg.Endpoints, "abc"[i:i+1]+":1")
		}
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, c, f)
	})
}

// puts writes several times, so that every endpoint gets its turn, and returns the last error.
func puts(t *testing.T, c *Client) (last *Error) {
	for range 6 {
		_, last = put(t, c)
	}
	return last
}

func (f *clusters) wantServed(t *testing.T, only string) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, cluster := range f.served {
		if cluster != only {
			t.Errorf("cluster %s has served a request: %v", cluster, f.served)
			break
		}
	}
	f.served = nil
}

func TestEndpointsOfTwoClustersServeNothing(t *testing.T) {
	withClusters(t, []string{"one", "one", "two"}, func(t *testing.T, c *Client, f *clusters) {
		e := puts(t, c)
		if e == nil || e.Code != kv.CodeWrongCluster || e.Outcome != kv.OutcomeNotApplied || e.Retryable || !strings.Contains(e.Detail, "a:1 and c:1") {
			t.Fatalf("%+v", e)
		}
		for _, err := range c.Watch(t.Context(), Watch{}) {
			if CodeOf(err) != kv.CodeWrongCluster {
				t.Errorf("watch: %v", err)
			}
		}
		f.wantServed(t, "none")
	})
}

func TestAnEndpointChangesItsCluster(t *testing.T) {
	withClusters(t, []string{"one", "one", "one"}, func(t *testing.T, c *Client, f *clusters) {
		puts(t, c)
		f.set("a", "two")
		if e := puts(t, c); e == nil || e.Code != kv.CodeWrongCluster {
			t.Errorf("with a node of another cluster: %v", e)
		}
		f.set("b", "", "c", "")
		time.Sleep(surveyApart)
		if e := puts(t, c); e == nil || e.Code != kv.CodeWrongCluster || !e.Retryable {
			t.Errorf("with only that node: %+v", e)
		}
		f.set("a", "", "b", "one")
		time.Sleep(surveyApart)
		if e := puts(t, c); e != nil {
			t.Errorf("after that node has stopped: %v", e)
		}
		f.wantServed(t, "one")
	})
}

func TestAClientFollowsARestoredCluster(t *testing.T) {
	for _, ids := range [][]string{{"old"}, {"old", "old", "old"}} {
		withClusters(t, ids, func(t *testing.T, c *Client, f *clusters) {
			puts(t, c)
			f.wantServed(t, "old")
			f.set("a", "new", "b", "new", "c", "new")
			if _, e := put(t, c); e != nil {
				t.Errorf("%d endpoints: %v", len(ids), e)
			}
			f.set("a", "old", "b", "old", "c", "old") // as behind a load balancer
			if e := puts(t, c); e == nil || e.Code != kv.CodeWrongCluster {
				t.Errorf("%d endpoints that change back: %v", len(ids), e)
			}
			f.wantServed(t, "new")
		})
	}
}

func TestAWriteInDoubtStaysInItsCluster(t *testing.T) {
	withClusters(t, []string{"old"}, func(t *testing.T, c *Client, f *clusters) {
		puts(t, c)
		f.before = func(r *http.Request) (*http.Response, error) { f.set("a", "new"); return cut(r) }
		if _, e := put(t, c); e == nil || e.Outcome != kv.OutcomeUnknown {
			t.Errorf("%+v", e)
		}
		f.wantServed(t, "old")
	})
}

func TestAnEndpointThatHangsDelaysOnlyTheFirstCall(t *testing.T) {
	withClusters(t, []string{"one", "one", "hangs"}, func(t *testing.T, c *Client, _ *clusters) {
		for _, want := range []time.Duration{surveySlack, 0} {
			began, req := time.Now(), request{}
			if e := c.address(context.Background(), &req, time.Minute); e != nil || req.cluster != "one" || time.Since(began) != want {
				t.Errorf("cluster %q after %s, want %s: %v", req.cluster, time.Since(began), want, e)
			}
		}
	})
}

func TestAClientThatStartsBeforeItsEndpointsAsksAgain(t *testing.T) {
	withClusters(t, []string{"", ""}, func(t *testing.T, c *Client, f *clusters) {
		put(t, c)
		f.set("a", "one", "b", "two")
		time.Sleep(surveyApart)
		if _, e := put(t, c); e == nil || e.Code != kv.CodeWrongCluster {
			t.Errorf("%v", e)
		}
		f.wantServed(t, "none")
	})
}
