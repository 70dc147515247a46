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
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// call is one request to a keyspace.
type call struct {
	gateway.Request
	s      *Server
	life   context.Context // ends when the client has left, or the leader that it requires
	prefix []byte
	quota  int64
}

// serve runs do as a request that the gateway has admitted, and returns etcd's error.
func serve[R any](ctx context.Context, s *Server, op kv.ClientOp, do func(*call) (R, error)) (R, error) {
	return serveAs(ctx, s, gateway.Info{Need: gateway.NeedKeys, Op: op, Patient: true}, tokenOf(ctx), do)
}

// serveStream is serve for a stream that lasts. It may begin while the node is cut off from the tokens, so do
// must ask StillAllowed before it reaches keys.
func serveStream(ctx context.Context, s *Server, do func(*call) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	info := gateway.Info{Class: gateway.ClassSession, Need: gateway.NeedLastToken}
	_, err := serveAs(ctx, s, info, tokenOf(ctx), func(c *call) (none struct{}, err error) { return none, do(c) })
	return err
}

func serveAs[R any](ctx context.Context, s *Server, info gateway.Info, token string, do func(*call) (R, error)) (resp R, err error) {
	needsLeader := requiresLeader(ctx)
	if needsLeader {
		led := &s.leader.calls
		if !led.holds() {
			return resp, rpctypes.ErrGRPCNoLeader
		}
		if info.Class == gateway.ClassSession {
			led = &s.leader.streams
		}
		var cancel func()
		ctx, cancel = led.bound(ctx)
		defer cancel()
	}
	c := &call{s: s}
	explain := describe(ctx, &info)
	if err = c.admit(ctx, info, token); err == nil {
		err = c.open()
	}
	if err == nil {
		resp, err = do(c)
	}
	code, outcome := codeOf(err)
	var phases timing.Phases
	if explain {
		phases = c.Phases()
	}
	if ended := c.End(code, outcome); err != nil || ended.Slow || explain || info.Parent.TraceParent != "" || isJSON(ctx) {
		identify(ctx, info.ID, &phases)
	}
	switch {
	case err == nil:
		return resp, nil
	case context.Cause(ctx) == rpctypes.ErrGRPCNoLeader && outcome != kv.OutcomeUnknown:
		return resp, rpctypes.ErrGRPCNoLeader
	case info.Need == gateway.NeedLastToken && !needsLeader:
		return resp, streamError(err)
	}
	return resp, etcdError(err)
}

// admit begins the request at the gateway. The caller must call End.
func (c *call) admit(ctx context.Context, info gateway.Info, token string) error {
	client := clientOf(ctx)
	c.life, info.Place, info.Started, info.HasTurn = ctx, client.place, time.Now(), true
	info.Turn, _ = ctx.Value(turnKey{}).(*gateway.Turn)
	c.s.opts.Gateway.Begin(ctx, &c.Request, info)
	c.TokenOfCertificate(client.commonName)
	var noToken error
	if token == "" {
		noToken = errNoToken
	}
	if err := c.Admit(token, noToken); err != nil {
		return err
	}
	c.Start(0) // a shorter deadline of the client's ends ctx
	return nil
}

// retryWhileFull runs reads again while the node has no room for what they return.
func retryWhileFull[R any](c *call, read func() (R, error)) (resp R, err error) {
	err = gateway.Patiently(c.Context(), func() (err error) {
		if resp, err = read(); err != nil {
			c.DropRange()
		}
		return err
	})
	return resp, err
}

func tokenOf(ctx context.Context) string {
	for _, name := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, name); len(values) > 0 {
			return strings.TrimPrefix(values[0], "Bearer ")
		}
	}
	return ""
}

// header returns the header of a response, which shows a revision. Clients only check that the term never falls.
func (s *Server) header(revision int64) *pb.ResponseHeader {
	s.shown.raise(&s.shown.revision, revision)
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
