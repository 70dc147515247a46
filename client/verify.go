package client

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

var errOtherServer = errors.New("the server at this address is not the node that advertises it")

// identity names one node of one cluster.
type identity struct{ cluster, node string }

// verifying returns a transport for an address that the cluster advertises. From here, the same
// address may lead to another server, now or later. So every new connection must prove that it has
// reached the node before a request or a token is sent on it.
func (t *transport) verifying(scheme string, want identity) *http.Transport {
	own := t.own.Clone()
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := t.own.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, distanceTimeout)
		defer cancel()
		raw := conn
		stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
		if scheme == "https" {
			conn = tls.Client(raw, tlsFor(t.tlsConfig(), address))
		}
		err = challenge(conn, address, want)
		if !stop() {
			err = ctx.Err()
		}
		if err != nil {
			_ = raw.Close()
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		return conn, nil
	}
	own.DialContext, own.DialTLSContext = dial, dial
	return own
}

func tlsFor(base *tls.Config, address string) *tls.Config {
	config := &tls.Config{}
	if base != nil {
		config = base.Clone()
	}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address) // it was dialed, so it is valid
	}
	config.NextProtos = nil
	return config
}

// challenge returns an error unless the server of a new connection is the wanted node.
func challenge(conn net.Conn, address string, want identity) error {
	req, err := http.NewRequest(http.MethodGet, "http://"+address+"/livez", nil)
	if err != nil {
		return err
	}
	nonce := rand.Text()
	req.Header.Set(api.HeaderChallenge, nonce)
	if err := req.Write(conn); err != nil {
		return err
	}
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, headBytesMax)), req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.Header.Get(api.HeaderProof) != api.Proof(want.cluster, want.node, nonce) {
		return errOtherServer
	}
	if resp.Close {
		return errors.New("the node is shutting down")
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// mayReadMap reports whether a token certainly may read the shard map, and has requests to spare. To
// try without the right would count as a denied request at the node, for which operators have alerts.
func mayReadMap(t *Token) bool {
	return t.Rate == 0 && !slices.ContainsFunc(t.Grants, func(g api.Grant) bool { return g.Deny }) &&
		slices.ContainsFunc(t.Grants, func(g api.Grant) bool {
			return g.Prefix == "" && (g.Role == kv.RoleReader || g.Role == kv.RoleWriter || g.Role == kv.RoleAdmin)
		})
}
