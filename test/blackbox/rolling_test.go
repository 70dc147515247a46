//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/harness"
)

// simpleClients write and read as a plain HTTP client does, which keeps its connections
// and never repeats a request. Only a node that refuses the connection is passed over.
type simpleClients struct {
	endpoints []string
	http      *http.Client
	stop      chan struct{}
	wg        sync.WaitGroup
	sent      atomic.Int64
	failed    atomic.Int64

	mu       sync.Mutex
	failures []string
}

func startSimpleClients(t testing.TB, c *harness.Cluster, n int) *simpleClients {
	s := &simpleClients{
		endpoints: c.Endpoints(), stop: make(chan struct{}),
		http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: n}, Timeout: harness.WaitMax},
	}
	for i := range n {
		s.wg.Go(func() {
			for k := i; ; k++ {
				select {
				case <-s.stop:
					return
				default:
					s.request(k, fmt.Sprintf("%c-client%d-%d", "AKgz"[k%4], i, k))
				}
			}
		})
	}
	t.Cleanup(s.end)
	return s
}

func (s *simpleClients) end() {
	select {
	case <-s.stop:
	default:
		close(s.stop)
	}
	s.wg.Wait()
	s.http.CloseIdleConnections()
}

// request writes a key at one node and reads it at the next one.
func (s *simpleClients) request(k int, key string) {
	if err := s.do(k, http.MethodPut, key); err != nil {
		s.fail("PUT " + key + ": " + err.Error())
		return // it is unknown whether the key exists
	}
	if err := s.do(k+1, http.MethodGet, key); err != nil {
		s.fail("GET " + key + ": " + err.Error())
	}
}

func (s *simpleClients) do(first int, method, key string) error {
	for i := range s.endpoints {
		endpoint := s.endpoints[(first+i)%len(s.endpoints)]
		req, err := http.NewRequest(method, endpoint+"/v1/kv/"+key, strings.NewReader("v"))
		if err != nil {
			return err
		}
		if method == http.MethodGet {
			req.Body, req.ContentLength = http.NoBody, 0
		}
		resp, err := s.http.Do(req)
		var dial *net.OpError
		if errors.As(err, &dial) && dial.Op == "dial" {
			continue
		}
		s.sent.Add(1)
		if err != nil {
			return err
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err == nil && resp.StatusCode/100 != 2 {
			err = fmt.Errorf("node%d: %d %s", (first+i)%len(s.endpoints)+1, resp.StatusCode, body)
		}
		return err
	}
	return errors.New("no node takes connections")
}

func (s *simpleClients) fail(text string) {
	s.failed.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.failures) < 20 {
		s.failures = append(s.failures, time.Now().UTC().Format("15:04:05.000 ")+text)
	}
}

// goOn waits until n more requests were sent.
func (s *simpleClients) goOn(t testing.TB, n int64) {
	t.Helper()
	goal := s.sent.Load() + n
	harness.Eventually(t, "clients go on", func(context.Context) error {
		if left := goal - s.sent.Load(); left > 0 {
			return fmt.Errorf("%d requests to go", left)
		}
		return nil
	})
}

// TestRollingRestart restarts node after node, each drained before, and then each without
// that, under load: no request fails.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{Nodes: 3})
	c.WaitSettled(t)
	for _, drained := range []bool{true, false} {
		s := startSimpleClients(t, c, 16)
		s.goOn(t, 200)
		for i := 1; i <= c.Size; i++ {
			if drained {
				quorate(t, c, "drain", localcluster.Name(i))
			}
			ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
			defer cancel()
			if err := c.Stop(ctx, i); err != nil {
				t.Error(err)
			}
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			c.WaitReady(t)
			if drained {
				quorate(t, c, "drain", localcluster.Name(i), "--undo")
			}
			s.goOn(t, 200)
		}
		s.end()
		t.Logf("drained %t: %d requests, %d failed", drained, s.sent.Load(), s.failed.Load())
		for _, f := range s.failures {
			t.Errorf("drained %t: %s", drained, f)
		}
	}
}
