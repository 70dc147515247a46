package httpd

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

type placeKey struct{}

// withPlace stores the place of a connection in the context of its requests.
func (s *Server) withPlace(ctx context.Context, conn net.Conn) context.Context {
	if p := s.gateway.PlaceOf(conn); p != nil {
		return context.WithValue(ctx, placeKey{}, p)
	}
	return ctx
}

// place returns the place of the request's connection. It is nil in servers of others.
func (x *exchange) place() *gateway.Place {
	p, _ := x.r.Context().Value(placeKey{}).(*gateway.Place)
	return p
}

// queuedTLS returns Options.TLS with handshakes that wait for their turn.
func (s *Server) queuedTLS() *tls.Config {
	if s.opts.TLS == nil {
		return nil
	}
	config := s.opts.TLS.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := s.gateway.AwaitHandshake(hello); err != nil || s.opts.TLS.GetConfigForClient == nil {
			return s.opts.TLS, err
		}
		return s.opts.TLS.GetConfigForClient(hello)
	}
	return config
}

// onState frees the places of connections that have ended.
func (s *Server) onState(conn net.Conn, state http.ConnState) {
	if state == http.StateClosed || state == http.StateHijacked {
		s.gateway.Leave(conn)
	}
}

// connectionRefusal returns the answer to a connection for which there is no place. It fits into any
// socket's buffer, so that writing it does not block.
func (s *Server) connectionRefusal(detail string) []byte {
	id := timing.NewID()
	body := refusal(kv.CodeOverloaded, detail).appendJSON(nil, id)
	h := http.Header{"Connection": headerClose}
	s.setCommonHeaders(h, id)
	setProblemHeaders(h, http.StatusTooManyRequests, body)
	out := bytes.NewBufferString("HTTP/1.1 429 Too Many Requests\r\n")
	_ = h.Write(out) // writing to a buffer cannot fail
	out.WriteString("\r\n")
	out.Write(body)
	return out.Bytes()
}

// admitOrRefuse reports whether a connection has a place, and answers and closes one that
// has none. A TLS client cannot read the answer, but sees the end.
func (s *Server) admitOrRefuse(conn net.Conn) bool {
	detail := "too many connections to this node"
	if s.gateway.Abandoned(conn) {
		detail = "the node is overloaded, and the client has closed its half of the connection"
	} else if s.gateway.Admit(conn) {
		return true
	}
	if conn.SetWriteDeadline(time.Now().Add(time.Second)) == nil {
		_, _ = conn.Write(s.connectionRefusal(detail))
	}
	_ = conn.Close()
	return false
}
