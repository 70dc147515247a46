package client

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/test/memdata"
)

// RoundTrip makes a step a transport.
func (s step) RoundTrip(r *http.Request) (*http.Response, error) { return s(r) }

func TestNearestEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delays := map[string]time.Duration{"a:1": time.Millisecond, "b:1": 3 * time.Millisecond, "c:1": 100 * time.Millisecond, "d:1": 300 * time.Millisecond}
		var mu sync.Mutex
		var down atomic.Bool
		puts := map[string]int{}
		c, err := New(Config{Endpoints: []string{"d:1", "c:1", "b:1", "a:1"}, Token: "secret", Transport: step(func(r *http.Request) (*http.Response, error) {
			if down.Load() && r.URL.Host < "c" {
				return unreachable(r)
			}
			time.Sleep(delays[r.URL.Host])
			mu.Lock()
			defer mu.Unlock()
			if r.Method == http.MethodPut {
				puts[r.URL.Host]++
			} else if r.Header.Get("Authorization") != "" {
				t.Error("a measurement carries the token")
			}
			return okPut(r)
		})})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		hundred := func() {
			clear(puts)
			for range 100 {
				mustPut(t, c, "k")
			}
		}
		hundred()
		if hundred(); puts["a:1"] != 50 || puts["b:1"] != 50 {
			t.Errorf("with two near nodes: %v", puts)
		}
		down.Store(true)
		if hundred(); puts["c:1"] != 100 {
			t.Errorf("without them: %v", puts)
		}
		down.Store(false)
		time.Sleep(asideSlowMax)
		if hundred(); puts["a:1"] < 45 || puts["b:1"] < 45 {
			t.Errorf("after their return: %v", puts)
		}
	})
}

// A node that was busy while it was measured gets its share again within a second.
func TestBusyNodeDoesNotStayFar(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var busy atomic.Bool
		var puts atomic.Int32
		c, err := New(Config{Endpoints: []string{"a:1", "b:1"}, Transport: step(func(r *http.Request) (*http.Response, error) {
			if time.Sleep(time.Millisecond); r.URL.Host == "b:1" && busy.Load() {
				time.Sleep(90 * time.Millisecond)
			} else if r.URL.Host == "b:1" && r.Method == http.MethodPut {
				puts.Add(1)
			}
			return okPut(r)
		})})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		putFor := func(d time.Duration) {
			puts.Store(0)
			for end := time.Now().Add(d); time.Now().Before(end); {
				mustPut(t, c, "k")
			}
		}
		for _, when := range []string{"at the first measurement", "at a later one"} {
			busy.Store(true)
			putFor(500 * time.Millisecond)
			busy.Store(false)
			putFor(time.Second)
			if putFor(100 * time.Millisecond); puts.Load() != 50 {
				t.Errorf("busy %s: it gets %d of 100 puts", when, puts.Load())
			}
			time.Sleep(distanceAgeMax)
		}
	})
}

// mapped is a cluster whose only shard is led by another node than the one that the client knows.
type mapped struct {
	c       *Client
	server  *httptest.Server       // at the leader's advertised address
	cluster atomic.Pointer[string] // that the server belongs to
	tokens  atomic.Int32           // requests with a token that the server has received
	asked   atomic.Int32           // all its requests
}

func newMapped(t *testing.T, secure bool, leadersCluster string, cfg Config) *mapped {
	m, cluster := &mapped{}, &memdata.Cluster{}
	m.cluster.Store(&leadersCluster)
	node := func(id kv.NodeID, of func() string) http.Handler {
		origin := func() (string, int64) { return of(), 0 }
		return httpd.New(httpd.Options{Data: memdata.New(id, 7), Cluster: cluster, Health: cluster, Self: id, Origin: origin}).Handler()
	}
	start := func(h http.Handler) *httptest.Server {
		s := httptest.NewUnstartedServer(h)
		if secure {
			s.StartTLS()
			cfg.TLS = s.Client().Transport.(*http.Transport).TLSClientConfig
		} else {
			s.Start()
		}
		t.Cleanup(s.Close)
		return s
	}
	leader := node(0xb, func() string { return *m.cluster.Load() })
	m.server = start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m.asked.Add(1); r.Header.Get("Authorization") != "" {
			m.tokens.Add(1)
		}
		leader.ServeHTTP(w, r)
	}))
	given := start(node(0xa, func() string { return "ours" }))
	cluster.Set([]kv.NodeInfo{{ID: 0xb, HTTPAddress: m.server.Listener.Addr().String(), Alive: true}},
		[]kv.ShardInfo{{Descriptor: &kvpb.ShardDescriptor{Shard: 7}, Leader: 0xb}})
	cfg.Endpoints, cfg.Token, cfg.Retry.Attempts = []string{given.URL}, "secret", 1
	var err error
	if m.c, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.c.Close() })
	m.c.endpoints.given[0].measureAt.Store(time.Now().Add(time.Hour).UnixNano()) // no node is farther
	return m
}

// direct reports whether a put reaches the server at the leader's address.
func (m *mapped) direct(t *testing.T) bool {
	res, err := m.c.Put(t.Context(), "k", nil, PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return res.Served.Node == kv.NodeID(0xb).String()
}

func TestMapIsFollowedWhileTheNodeProvesItself(t *testing.T) {
	for _, secure := range []bool{false, true} {
		m := newMapped(t, secure, "ours", Config{})
		waitFor(t, func() bool { return m.direct(t) })
		m.c.tasks.Wait()
		other := "theirs"
		m.cluster.Store(&other)
		m.c.routes.table.Load().leaders[0].ep.own.CloseIdleConnections()
		m.server.CloseClientConnections()
		tokens := m.tokens.Load()
		if m.direct(t) || m.tokens.Load() != tokens {
			t.Error("a server that took over the address got a request")
		}
	}
}

func TestOtherClusterGetsNoToken(t *testing.T) {
	m := newMapped(t, false, "theirs", Config{})
	waitFor(t, func() bool { return m.direct(t) || m.asked.Load() > 0 })
	m.c.tasks.Wait()
	if m.direct(t) || m.tokens.Load() != 0 {
		t.Error("a node of another cluster got a request")
	}
}

func TestEndpointsOnly(t *testing.T) {
	m := newMapped(t, false, "ours", Config{EndpointsOnly: true})
	for range 3 * routesWorth {
		m.direct(t)
		m.c.tasks.Wait()
	}
	if n := m.asked.Load(); n != 0 {
		t.Errorf("%d requests to an address that was not given", n)
	}
}

func TestMayReadMap(t *testing.T) {
	all := Grant{Role: kv.RoleReader}
	if !mayReadMap(&Token{Grants: []Grant{all}}) {
		t.Error("a reader of all keys may")
	}
	for _, token := range []Token{
		{Grants: []Grant{{Role: kv.RoleWriter, Prefix: "a"}}},
		{Grants: []Grant{all, {Role: kv.RoleReader, Prefix: "a", Deny: true}}},
		{Grants: []Grant{all}, Rate: 5},
	} {
		if mayReadMap(&token) {
			t.Errorf("%+v may not", token)
		}
	}
}
