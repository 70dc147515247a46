package httpd

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// instantData answers immediately, to measure the cost of httpd alone.
type instantData struct {
	fakeData
	reading kv.Reading
	written kv.Written
}

func (d *instantData) Get(context.Context, []byte, kv.ReadOptions) (kv.Reading, error) {
	return d.reading, nil
}

func (d *instantData) Txn(context.Context, *kvpb.Txn, *kvpb.RequestID) (kv.Written, error) {
	return d.written, nil
}

func newInstant(tokens Access) *Server {
	served := kv.Served{Shard: testShard, Node: testNode, Consistency: kv.Linearizable}
	item := &kvpb.Item{Key: []byte("user/1234567890"), Value: bytes.Repeat([]byte("v"), 100), Version: 1 << 60}
	d := &instantData{reading: kv.Reading{Item: item, Served: served}}
	served.Consistency = ""
	d.written = kv.Written{Served: served, Result: &kvpb.TxnResult{Status: kvpb.Status_STATUS_OK, Succeeded: true, Version: 1 << 60,
		Ops: []*kvpb.OpResult{{Found: true}}}}
	return New(Options{Data: d, Access: tokens, Cluster: &fakeCluster{}, AllowedHosts: testHosts, Health: &fakeHealth{}, Self: testNode})
}

// discard is the cheapest ResponseWriter.
type discard struct{ h http.Header }

func (d *discard) Header() http.Header         { return d.h }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
func (d *discard) WriteHeader(int)             {}

// SetReadDeadline is there because net/http's has one.
func (d *discard) SetReadDeadline(time.Time) error { return nil }

// rewind is a body that can be sent again.
type rewind struct{ bytes.Reader }

func (*rewind) Close() error { return nil }

func BenchmarkGet(b *testing.B) {
	s := newInstant(nil)
	r := httptest.NewRequest("GET", keyPrefix+"user/1234567890", nil)
	w := &discard{h: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.h)
		s.ServeHTTP(w, r)
	}
}

// BenchmarkGetWithToken is BenchmarkGet where tokens are asked for.
func BenchmarkGetWithToken(b *testing.B) {
	tokens := &fakeAccess{}
	s := newInstant(tokens)
	text, _ := tokens.token(kv.TokenOrder{Grants: []kv.Grant{{Role: kv.RoleReader, Prefix: []byte("user/")}}})
	r := httptest.NewRequest("GET", keyPrefix+"user/1234567890", nil)
	r.Header.Set("Authorization", "Bearer "+text)
	w := &discard{h: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.h)
		s.ServeHTTP(w, r)
	}
}

func BenchmarkPut(b *testing.B) {
	s := newInstant(nil)
	value := bytes.Repeat([]byte("v"), 100)
	body := &rewind{}
	r := httptest.NewRequest("PUT", keyPrefix+"user/1234567890", nil)
	r.Body, r.ContentLength = body, int64(len(value))
	w := &discard{h: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.h)
		body.Reset(value)
		s.ServeHTTP(w, r)
	}
}

// BenchmarkLoopback measures GET over real connections with net/http on both
// sides: how much of a request the edge is.
func BenchmarkLoopback(b *testing.B) {
	srv := httptest.NewServer(newInstant(nil))
	defer srv.Close()
	client := srv.Client()
	b.ReportAllocs()
	for b.Loop() {
		resp, err := client.Get(srv.URL + keyPrefix + "user/1234567890")
		if err != nil {
			b.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil {
			b.Fatal(err)
		}
		resp.Body.Close()
	}
}

func BenchmarkParseBatch(b *testing.B) {
	body := []byte(`{"ops":[`)
	for i := range 100 {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, `{"op":"put","key":"user/1234567890","value":"`...)
		body = append(body, bytes.Repeat([]byte("v"), 100)...)
		body = append(body, `"}`...)
	}
	body = append(body, `]}`...)
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := parseBatch(body, false); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkConnection measures GET on one connection of the server's own, by package h1
// and by net/http.
func BenchmarkConnection(b *testing.B) {
	for path, extra := range bothPaths {
		b.Run(path, func(b *testing.B) {
			s := newInstant(nil)
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				b.Fatal(err)
			}
			go func() { _ = s.Serve(l) }()
			defer s.Shutdown(context.Background())
			c, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			text, in := []byte("GET "+keyPrefix+"user/1234567890 HTTP/1.1\r\nHost: x\r\n"+extra+"\r\n"), bufio.NewReader(c)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := c.Write(text); err != nil {
					b.Fatal(err)
				}
				resp, err := http.ReadResponse(in, nil)
				if err != nil {
					b.Fatal(err)
				}
				if _, err := io.Copy(io.Discard, resp.Body); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
