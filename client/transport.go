package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// headBytesMax bounds the status line and the header fields of an answer.
const headBytesMax = 64 << 10

// transport sends one attempt to one endpoint and reads the whole answer. It is net/http
// with a connection pool sized for a database client.
type transport struct {
	rt        http.RoundTripper
	own       *http.Transport // rt, if it is ours to close
	userAgent string
	tokens    *tokens
	tlsConfig func() *tls.Config
	bodyMax   int64

	dialer      *dialer
	reconnected atomic.Pointer[time.Time] // when a failure last closed the idle connections
}

func newTransport(cfg Config) *transport {
	t := &transport{rt: cfg.Transport, userAgent: cfg.UserAgent, tokens: newTokens(&cfg), tlsConfig: cfg.TLSSource, bodyMax: cfg.ResponseBytesMax}
	t.dialer = newDialer(cfg.DialTimeout)
	if t.rt == nil {
		t.own = &http.Transport{
			DialContext:            t.dial,
			TLSClientConfig:        cfg.TLS,
			TLSHandshakeTimeout:    5 * time.Second,
			MaxIdleConnsPerHost:    cfg.IdleConnsPerEndpoint,
			IdleConnTimeout:        cfg.IdleConnTimeout,
			MaxResponseHeaderBytes: headBytesMax,
			DisableCompression:     true, // values are asked for as they are
		}
		if t.rt = t.own; cfg.TLSSource != nil {
			t.own.DialTLSContext = t.dialTLS
		} else {
			t.tlsConfig = func() *tls.Config { return cfg.TLS }
		}
	}
	return t
}

func (t *transport) closeIdle() {
	if t.own != nil {
		t.own.CloseIdleConnections()
	}
}

// roundTrip returns by the attempt's deadline, or when ctx ends. A failure is a
// *transportError.
func (t *transport) roundTrip(ctx context.Context, ep *endpoint, req *request, at schedule) (response, error) {
	ctx, cancel := context.WithDeadline(ctx, at.deadline)
	defer cancel()
	// net/http repeats a request by itself if a reused connection breaks. It then returns the result
	// of the repetition, such as a refusal or a failure to connect, although the request was sent before.
	var use connUse
	ctx = t.trace(ctx, &use)
	rt := t.rt
	if ep.own != nil {
		rt = ep.own
	}
	r := t.build(ctx, ep, req, at.server)
	if at.explain {
		r.Header["Quorate-Explain"] = []string{"true"}
	}
	if at.waited > 0 {
		r.Header["Quorate-Waited"] = []string{formatTimeout(at.waited)}
	}
	answer, err := rt.RoundTrip(r)
	if err != nil {
		if !errors.Is(ctx.Err(), context.Canceled) {
			t.reconnect(ep, &use, ctx.Err() != nil)
		}
		if t.own != nil && ctx.Err() != nil && !neverSent(err) && use.count.Load() == 0 {
			err = &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()} // net/http gave up waiting for it
		}
		return response{}, &transportError{err: plain(err), unsent: neverSent(err) && use.count.Load() == 0}
	}
	defer answer.Body.Close()
	resp := responseFrom(answer)
	if at.explain {
		resp.timing = strings.Join(answer.Header["Server-Timing"], ",")
	}
	// Without an idempotency key, net/http repeats only a write of which it has sent nothing.
	resp.resent = req.idempotencyKey != "" && use.count.Load() > 1
	if resp.body, err = readBody(answer, t.bodyMax); err != nil {
		if errors.Is(err, errBodyTooLarge) {
			return response{}, &transportError{err: err, tooLarge: true}
		}
		return response{}, &transportError{err: fmt.Errorf("the answer broke off: %w", plain(err))}
	}
	if req.pinned == nil && resp.status >= http.StatusBadGateway && resp.status <= http.StatusGatewayTimeout {
		t.reconnect(ep, &use, false)
	}
	return resp, nil
}

func (t *transport) build(ctx context.Context, ep *endpoint, req *request, server time.Duration) *http.Request {
	header := http.Header{
		"User-Agent":      {t.userAgent},
		"Quorate-Timeout": {formatTimeout(server)},
	}
	set := func(name, value string) {
		if value != "" {
			header[name] = []string{value}
		}
	}
	set("Authorization", req.bearer)
	set(headerExpectCluster, req.cluster)
	set("Content-Type", req.contentType)
	set("Accept", req.accept)
	set("If-Match", req.ifMatch)
	set("If-None-Match", req.ifNoneMatch)
	set("Idempotency-Key", req.idempotencyKey)
	set("Quorate-Fence", req.fence)
	path, query, _ := strings.Cut(req.target, "?")
	r := &http.Request{
		Method: req.method,
		// Opaque sends the path as it was encoded, byte for byte.
		URL:    &url.URL{Scheme: ep.scheme, Host: ep.host, Opaque: path, RawQuery: query},
		Host:   ep.host,
		Header: header,
	}
	if len(req.body) > 0 || req.method == http.MethodPut || req.method == http.MethodPost {
		r.ContentLength = int64(len(req.body))
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(req.body)), nil }
		r.Body = http.NoBody
		if len(req.body) > 0 {
			r.Body, _ = r.GetBody()
		}
	}
	return r.WithContext(ctx)
}

// formatTimeout writes whole milliseconds, at least one, as a Go duration.
func formatTimeout(d time.Duration) string {
	return strconv.FormatInt(max(d.Milliseconds(), 1), 10) + "ms"
}

func responseFrom(a *http.Response) response {
	resp := response{status: a.StatusCode}
	first := func(name string) string {
		if v := a.Header[name]; len(v) > 0 {
			return v[0]
		}
		return ""
	}
	resp.contentType = first("Content-Type")
	resp.expires = first("Quorate-Expires")
	resp.servedBy = first("Quorate-Served-By")
	resp.requestID = first(headerRequestID)
	resp.cluster = first(headerCluster)
	resp.consistency = kv.Consistency(first("Quorate-Consistency"))
	resp.version = versionOf(first("Quorate-Version"), first("Etag"))
	if v := first("Quorate-Shard"); v != "" {
		n, _ := strconv.ParseUint(v, 10, 64)
		resp.shard = kv.ShardID(n)
	}
	if v := first("Quorate-Deleted"); v != "" {
		resp.deleted, _ = strconv.Atoi(v)
	}
	if v := first("Quorate-Revision"); v != "" {
		resp.revision, _ = strconv.ParseInt(v, 10, 64)
		resp.lease, _ = strconv.ParseInt(first("Quorate-Lease"), 10, 64)
	}
	resp.replayed = first("Quorate-Replayed") == "true"
	resp.retryAfter = parseRetryAfter(first("Retry-After"))
	return resp
}

// versionOf reads a version from its own header, or from an entity tag.
func versionOf(own, etag string) kv.Version {
	if own == "" {
		own = strings.Trim(strings.TrimPrefix(etag, "W/"), `"`)
	}
	v, err := kv.ParseVersion(own)
	if err != nil {
		return 0
	}
	return v
}

// parseRetryAfter reads seconds; the header's date form is not used by Quorate
// and counts as nothing.
func parseRetryAfter(s string) time.Duration {
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil {
		return 0
	}
	return time.Duration(n) * time.Second
}

var errBodyTooLarge = errors.New("the answer is larger than ResponseBytesMax")

func readBody(a *http.Response, limit int64) ([]byte, error) {
	switch n := a.ContentLength; {
	case n > limit:
		return nil, errBodyTooLarge
	case n == 0:
		return nil, nil
	case n > 0:
		body := make([]byte, n)
		_, err := io.ReadFull(a.Body, body)
		return body, err
	}
	body, err := io.ReadAll(io.LimitReader(a.Body, limit+1))
	if err == nil && int64(len(body)) > limit {
		return nil, errBodyTooLarge
	}
	return body, err
}

// neverSent reports whether a failure of RoundTrip happened before there was a
// connection to send on.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial" || tlsFailed(err)
}

// plain removes operation and addresses from an error of the net package, since Error.Endpoint
// has them already.
func plain(err error) error {
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial":
		return fmt.Errorf("cannot connect: %w", op.Err)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no answer in time: %w", context.DeadlineExceeded)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the connection was closed before the answer: %w", err)
	}
	return err
}
