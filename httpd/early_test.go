package httpd

import (
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/gateway"
)

// crowded runs a test on virtual time, at a node at which requests wait, and none is admitted for two seconds.
// send uses a new connection for each request.
func crowded(t *testing.T, test func(t *testing.T, send func(*http.Request) *httptest.ResponseRecorder, infos *[]RequestInfo)) {
	synctest.Test(t, func(t *testing.T) {
		var infos []RequestInfo
		queue := admission.New(nil)
		defer queue.Close()
		s := New(Options{
			Cluster: &fakeCluster{}, Health: &fakeHealth{}, Gateway: gateway.New(gateway.Options{Data: newFakeData(), Queue: queue}),
			Hooks: Hooks{Request: func(i RequestInfo) { infos = append(infos, i) }},
		})
		queue.TryEnter(admission.Request{Cost: 1 << 30})
		go func() { _, _ = queue.Enter(t.Context(), admission.Request{Sender: admission.Sender{Patient: true}}) }()
		synctest.Wait()
		test(t, func(r *http.Request) *httptest.ResponseRecorder {
			conn, _ := net.Pipe()
			s.gateway.Admit(conn)
			defer s.gateway.Leave(conn)
			w := httptest.NewRecorder()
			r.Host = "localhost"
			s.ServeHTTP(w, r.WithContext(s.withPlace(t.Context(), conn)))
			return w
		}, &infos)
	})
}

func TestEarlyRefusalIsLikeAnyOther(t *testing.T) {
	var bodies [2]string
	var headers [2]http.Header
	var counted [2]RequestInfo
	for i, length := range []int64{1, -1} { // a body of unknown length does not wait early
		crowded(t, func(t *testing.T, send func(*http.Request) *httptest.ResponseRecorder, infos *[]RequestInfo) {
			r := httptest.NewRequest(http.MethodPut, "/v1/kv/k", strings.NewReader("v"))
			r.ContentLength = length
			w := send(r)
			headers[i], counted[i] = w.Header(), (*infos)[0]
			bodies[i] = strings.Replace(w.Body.String(), w.Header().Get(headerRequestID), "ID", 1)
			if read := counted[i].BytesIn > 0; w.Code != http.StatusTooManyRequests || read != (length < 0) {
				t.Errorf("status %d, %+v", w.Code, counted[i])
			}
			counted[i].BytesIn = 0
			delete(headers[i], headerRequestID)
		})
	}
	if bodies[0] != bodies[1] || !reflect.DeepEqual(headers[0], headers[1]) || counted[0] != counted[1] {
		t.Errorf("early and late:\n%q\n%v\n%+v", bodies, headers, counted)
	}
	if !strings.Contains(bodies[0], `"outcome":"not-applied"`) || headers[0].Get("Retry-After") == "" {
		t.Errorf("%s\n%v", bodies[0], headers[0])
	}
}

func TestWhatIsServedUnderOverload(t *testing.T) {
	crowded(t, func(t *testing.T, send func(*http.Request) *httptest.ResponseRecorder, _ *[]RequestInfo) {
		began := time.Now()
		for _, path := range []string{"/livez", "/readyz", "/v1/nodes"} {
			if w := send(httptest.NewRequest(http.MethodGet, path, nil)); w.Code != http.StatusOK || time.Since(began) > 0 {
				t.Errorf("%s: %d after %s", path, w.Code, time.Since(began))
			}
		}
		if w := send(httptest.NewRequest(http.MethodPost, "/v1/kv/lock?op=touch&ttl=10s", nil)); w.Code == http.StatusTooManyRequests {
			t.Errorf("a renewal was refused: %s", w.Body)
		}
	})
	crowded(t, func(t *testing.T, send func(*http.Request) *httptest.ResponseRecorder, _ *[]RequestInfo) {
		time.Sleep(time.Second)
		if w := send(httptest.NewRequest(http.MethodPut, "/v1/kv/k", strings.NewReader("v"))); w.Code/100 != 2 {
			t.Errorf("a request whose turn came: %d %s", w.Code, w.Body)
		}
	})
}
