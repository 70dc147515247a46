package client

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var expired = refuse(401, kv.CodeUnauthenticated, kv.OutcomeNotApplied)

// tokenRig is a client with a token file, and the tokens that its requests have carried.
type tokenRig struct {
	*Client
	path string
	sent []string
}

// newTokenRig answers by steps. Before the response to the first request, the file gets the text next.
func newTokenRig(t *testing.T, next string, steps ...step) *tokenRig {
	r := &tokenRig{path: filepath.Join(t.TempDir(), "token")}
	r.write(t, "\uFEFFold\n")
	for i, s := range steps {
		steps[i] = func(req *http.Request) (*http.Response, error) {
			if r.sent = append(r.sent, strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")); len(r.sent) == 1 {
				r.write(t, next)
			}
			return s(req)
		}
	}
	r.Client, _ = scripted(t, 1, func(c *Config) { c.TokenSource, c.EndpointsOnly = TokenFile(r.path), true }, steps...)
	return r
}

func (r *tokenRig) write(t *testing.T, text string) {
	if err := os.WriteFile(r.path, []byte(text), 0o600); err != nil {
		t.Error(err)
	}
}

func TestRenewedToken(t *testing.T) {
	for name, c := range map[string]struct {
		next  string
		steps []step
		sent  []string
		code  kv.Code
	}{
		"is read after a refusal":          {"new", []step{expired, okPut}, []string{"old", "new"}, ""},
		"is refused too":                   {"new", []step{expired}, []string{"old", "new"}, kv.CodeUnauthenticated},
		"is missing":                       {"old", []step{expired}, []string{"old"}, kv.CodeUnauthenticated},
		"is half written":                  {"", []step{expired}, []string{"old"}, kv.CodeUnauthenticated},
		"does not repeat a write in doubt": {"new", []step{cut, expired, okPut}, []string{"old", "old"}, kv.CodeOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTokenRig(t, c.next, c.steps...)
				_, err := r.Put(t.Context(), "k", nil, PutOptions{})
				if CodeOf(err) != c.code || !slices.Equal(r.sent, c.sent) {
					t.Errorf("sent %q, then %v", r.sent, err)
				}
			})
		})
	}
}

func TestRenewedTokenIsUsedBeforeTheOldOneEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "new", okPut)
		put(t, r.Client)
		time.Sleep(tokenAgeMax)
		if put(t, r.Client); !slices.Equal(r.sent, []string{"old", "new"}) {
			t.Errorf("sent %q", r.sent)
		}
	})
}

func TestWatchGoesOnWithARenewedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const refused = `{"type":"error","error":{"code":"unauthenticated"}}`
		r := newTokenRig(t, "new", answer(200, `{"type":"mark","version":"1"}`+refused), answer(200, `{"type":"put","key":"k","version":"2"}`+refused))
		var got []string
		for e, err := range r.Watch(t.Context(), Watch{}) {
			got = append(got, string(e.Type)+string(CodeOf(err)))
		}
		if !slices.Equal(got, []string{"mark", "put", "unauthenticated"}) || !slices.Equal(r.sent, []string{"old", "new"}) {
			t.Errorf("sent %q, got %q", r.sent, got)
		}
	})
}

func TestLockReportsARefusalAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := scripted(t, 1, nil, okPut, expired, expired, okPut)
		var after []time.Duration
		began := time.Now()
		lock, err := c.Lock(t.Context(), "k", LockOptions{TTL: 30 * time.Second, Refused: func(error) { after = append(after, time.Since(began)) }})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if lock.Context().Err() != nil || lock.Release(t.Context()) != nil || !slices.Equal(after, []time.Duration{10 * time.Second}) {
			t.Errorf("refusals after %v; the lock: %v", after, lock.Context().Err())
		}
	})
}

func TestTLSSourceIsAskedForEachConnection(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	var roots atomic.Pointer[x509.CertPool]
	roots.Store(x509.NewCertPool())
	c, err := New(Config{Endpoints: []string{server.URL}, TLSSource: func() *tls.Config { return &tls.Config{RootCAs: roots.Load()} }})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Live(t.Context(), server.URL); !tlsFailed(err) {
		t.Errorf("without the authority: %v", err)
	}
	renewed := x509.NewCertPool()
	renewed.AddCert(server.Certificate())
	roots.Store(renewed)
	if err := c.Live(t.Context(), server.URL); err != nil {
		t.Errorf("with it: %v", err)
	}
}
