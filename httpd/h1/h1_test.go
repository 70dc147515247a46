package h1

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func newRequest() *request {
	return &request{prefix: "/v1/kv/", also: func(r *http.Request) bool { return r.Method == http.MethodPost }, http: &http.Request{Header: http.Header{}}}
}

// Whatever comes, the parser does not panic, and does not wait for more of what can
// never become whole: a full buffer is whole, or not for it.
func FuzzParse(f *testing.F) {
	for _, text := range []string{
		"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n", "PUT /v1/kv/a%2Fb?ttl=5m HTTP/1.1\r\nhost: [::1]:80\r\nContent-Length: 3\r\nX-Any:  thing\t\r\n\r\nabcGET",
		"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
		"GET /v1/limits HTTP/1.1\r\n", "DELETE /v1/kv/a HTTP/1.0\r\n\r\n", "POST /v1/kv/n?op=add HTTP/1.1\r\nHost: x\r\nContent-Length: +0\r\n\r\n",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := newRequest()
		n, v := r.parse(b)
		if v == wholeRequest && (n <= 0 || n > len(b) || n > bufferMax) {
			t.Errorf("a request of %d bytes in %d", n, len(b))
		}
		if v == partRequest && len(b) >= bufferMax {
			t.Errorf("%d bytes are not enough", len(b))
		}
		if v == wholeRequest {
			first, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(b)))
			if err != nil {
				t.Fatalf("net/http: %v", err)
			}
			body, err := io.ReadAll(first.Body)
			mine, _ := io.ReadAll(r.http.Body)
			if err != nil || !bytes.Equal(body, mine) || first.Method != r.http.Method || first.Host != r.http.Host ||
				first.URL.String() != r.http.URL.String() || first.ContentLength != r.http.ContentLength {
				t.Errorf("net/http reads %s %s %d, %v", first.Method, first.URL, first.ContentLength, err)
			}
			got := r.http.Header.Clone()
			if !reflect.DeepEqual(got, first.Header) {
				t.Errorf("header %v, net/http reads %v", got, first.Header)
			}
		}
	})
}

// A header's value cannot end its line, and Date is the second that it is.
func TestResponseHead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &response{}
		for range 2 {
			w.reset("GET")
			w.Header()["X"] = []string{"a\r\nb: c"}
			w.WriteHeader(200)
			want := "Date: " + time.Now().UTC().Format(http.TimeFormat) + "\r\n"
			if text := string(w.out); !strings.Contains(text, "X: a  b: c\r\n") || !strings.Contains(text, want) {
				t.Errorf("%q", text)
			}
			time.Sleep(1500 * time.Millisecond) // virtual
		}
	})
}
