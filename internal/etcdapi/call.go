package etcdapi

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// call is one request to a keyspace.
type call struct {
	gateway.Request
	s      *Server
	prefix []byte
	quota  int64
}

// serve runs do as a request that the gateway has admitted, and returns etcd's error.
func serve[R any](ctx context.Context, s *Server, op kv.ClientOp, do func(*call) (R, error)) (R, error) {
	return serveAs(ctx, s, gateway.Info{Need: gateway.NeedKeys, Op: op}, tokenOf(ctx), do)
}

func serveAs[R any](ctx context.Context, s *Server, info gateway.Info, token string, do func(*call) (R, error)) (resp R, err error) {
	c := &call{s: s}
	client := clientOf(ctx)
	info.Place, info.Started = client.place, time.Now()
	s.opts.Gateway.Begin(ctx, &c.Request, info)
	c.TokenOfCertificate(client.commonName)
	var noToken error
	if token == "" {
		noToken = errNoToken
	}
	if err = c.Admit(token, noToken); err == nil {
		c.Start(0) // a shorter deadline of the client's ends ctx
		err = c.open()
	}
	if err == nil {
		resp, err = do(c)
	}
	c.End(codeOf(err))
	return resp, etcdError(err)
}

func tokenOf(ctx context.Context) string {
	for _, name := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, name); len(values) > 0 {
			return strings.TrimPrefix(values[0], "Bearer ")
		}
	}
	return ""
}

// header returns the header of a response. Clients only check that the term never falls.
func (s *Server) header(revision int64) *pb.ResponseHeader {
	cluster := xxhash.Sum64String(s.opts.Cluster() + s.opts.Keyspace)
	return &pb.ResponseHeader{ClusterId: cluster, MemberId: s.member, Revision: revision, RaftTerm: 1}
}

// key returns a client's key as the cluster has it.
func (c *call) key(key []byte) []byte { return slices.Concat(c.prefix, key) }

// span returns the keys that etcd means by a key and an end: without an end the key alone, and with
// the end "\x00" all keys from it on.
func (c *call) span(key, end []byte) kv.Span {
	switch {
	case len(end) == 0:
		return kv.KeySpan(c.key(key))
	case len(end) == 1 && end[0] == 0:
		return kv.Span{Start: c.key(key), End: kv.PrefixEnd(c.prefix)}
	default:
		return kv.Span{Start: c.key(key), End: c.key(end)}
	}
}

func empty(s kv.Span) bool { return len(s.End) > 0 && bytes.Compare(s.Start, s.End) >= 0 }
