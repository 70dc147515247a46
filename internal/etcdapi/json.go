package etcdapi

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// routes has the method for each path below /v3/.
var routes = map[string]string{
	"kv/range": "etcdserverpb.KV/Range", "kv/put": "etcdserverpb.KV/Put", "kv/deleterange": "etcdserverpb.KV/DeleteRange",
	"kv/txn": "etcdserverpb.KV/Txn", "kv/compaction": "etcdserverpb.KV/Compact", "watch": "etcdserverpb.Watch/Watch",

	"lease/grant": "etcdserverpb.Lease/LeaseGrant", "lease/keepalive": "etcdserverpb.Lease/LeaseKeepAlive",
	"lease/revoke": "etcdserverpb.Lease/LeaseRevoke", "kv/lease/revoke": "etcdserverpb.Lease/LeaseRevoke",
	"lease/timetolive": "etcdserverpb.Lease/LeaseTimeToLive", "kv/lease/timetolive": "etcdserverpb.Lease/LeaseTimeToLive",
	"lease/leases": "etcdserverpb.Lease/LeaseLeases", "kv/lease/leases": "etcdserverpb.Lease/LeaseLeases",

	"cluster/member/list": "etcdserverpb.Cluster/MemberList", "maintenance/status": "etcdserverpb.Maintenance/Status",
	"maintenance/alarm": "etcdserverpb.Maintenance/Alarm", "maintenance/defragment": "etcdserverpb.Maintenance/Defragment",
	"maintenance/snapshot": "etcdserverpb.Maintenance/Snapshot",
	"auth/authenticate":    "etcdserverpb.Auth/Authenticate", "auth/status": "etcdserverpb.Auth/AuthStatus",

	"lock/lock": "v3lockpb.Lock/Lock", "lock/unlock": "v3lockpb.Lock/Unlock",
	"election/campaign": "v3electionpb.Election/Campaign", "election/proclaim": "v3electionpb.Election/Proclaim",
	"election/leader": "v3electionpb.Election/Leader", "election/observe": "v3electionpb.Election/Observe",
	"election/resign": "v3electionpb.Election/Resign",
}

// jsonStream is a request and its response, each a sequence of JSON values. It is a grpc.ServerStream, so
// both protocols have the same handlers.
type jsonStream struct {
	ctx     context.Context
	method  grpc.StreamDesc
	w       http.ResponseWriter
	control *http.ResponseController
	body    *io.LimitedReader
	values  *json.Decoder
	out     *gateway.Outbox
	begun   bool // the status is sent
}

type jsonKey struct{}

// isJSON reports whether a request came as JSON.
func isJSON(ctx context.Context) bool { return ctx.Value(jsonKey{}) != nil }

func (j *jsonStream) Context() context.Context   { return j.ctx }
func (*jsonStream) SetHeader(metadata.MD) error  { return nil }
func (*jsonStream) SendHeader(metadata.MD) error { return nil }
func (*jsonStream) SetTrailer(metadata.MD)       {}

// RecvMsg reads the next message. A stream of requests ends with io.EOF; otherwise no body is an empty request.
func (j *jsonStream) RecvMsg(m any) error {
	var raw json.RawMessage
	j.body.N = kv.JSONBodyBytesMax
	if !j.method.ClientStreams {
		_ = j.control.SetReadDeadline(time.Now().Add(kv.RequestTimeoutMax))
		// net/http notices that a client has left only after the end of the body.
		defer func() {
			if _, err := io.Copy(io.Discard, j.body); err == nil && j.body.N > 0 {
				_ = j.control.SetReadDeadline(time.Time{})
			}
		}()
	}
	err := j.values.Decode(&raw)
	switch {
	case err != nil && j.body.N == 0:
		return rpctypes.ErrGRPCRequestTooLarge
	case errors.Is(err, io.EOF) && j.method.ClientStreams:
		return io.EOF
	case errors.Is(err, io.EOF):
		return nil
	case err == nil:
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(raw, m.(proto.Message))
	}
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return nil
}

// SendMsg sends the response, or one message of a stream in one chunk.
func (j *jsonStream) SendMsg(m any) error {
	if !j.method.ServerStreams {
		return j.write("", m.(proto.Message), "")
	}
	if err := j.write(`{"result":`, m.(proto.Message), "}\n"); err != nil {
		return err
	}
	err := j.control.Flush()
	_ = j.control.SetWriteDeadline(time.Time{})
	return err
}

func (j *jsonStream) write(before string, m proto.Message, after string) error {
	size, out := proto.Size(m), j.out
	if size > countedBytes { // the message, and its text in base64
		defer out.Release(out.Hold("", int64(size+size*4/3), nil))
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err == nil {
		text, err = json.Marshal(json.RawMessage(text)) // without protojson's random spaces
	}
	if err != nil {
		return err
	}
	out.Progress()
	j.begun = true
	_ = j.control.SetWriteDeadline(time.Now().Add(kv.RequestTimeoutMax))
	text = slices.Concat([]byte(before), text, []byte(after))
	_, err = out.Write(j.w, text)
	return err
}

var httpStatus = map[codes.Code]int{
	codes.InvalidArgument: 400, codes.FailedPrecondition: 400, codes.OutOfRange: 400, codes.Unauthenticated: 401,
	codes.PermissionDenied: 403, codes.NotFound: 404, codes.ResourceExhausted: 429, codes.Canceled: 499,
	codes.Unimplemented: 501, codes.Unavailable: 503, codes.DeadlineExceeded: 504,
}

// fail sends an error with the fields of all of etcd's releases.
func (j *jsonStream) fail(err error) {
	st := status.Convert(err)
	code := httpStatus[st.Code()]
	if code == 0 {
		code = http.StatusInternalServerError
	}
	body := map[string]any{"code": st.Code(), "message": st.Message(), "error": st.Message()}
	if j.method.ServerStreams {
		body["grpc_code"], body["http_code"], body["http_status"] = st.Code(), code, http.StatusText(code)
		body = map[string]any{"error": body}
	}
	if !j.begun {
		j.w.WriteHeader(code)
	}
	_ = json.NewEncoder(j.w).Encode(body)
}

func (s *Server) serveJSON(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	j := &jsonStream{w: w, control: http.NewResponseController(w), body: &io.LimitedReader{R: r.Body}}
	j.values = json.NewDecoder(j.body)
	j.ctx = context.WithValue(metadata.NewIncomingContext(r.Context(), metadataOf(r.Header)), jsonKey{}, j)
	j.out = outboxOf(j.ctx, s.opts.Gateway)
	j.ctx = context.WithValue(j.ctx, outboxKey{}, j.out)
	first, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	var err error
	switch {
	case s.fromForeignPage(r):
		err = status.Error(codes.PermissionDenied, "quorate: web pages cannot use this port, nor can unknown host names without --auth; see --allow-host")
	case r.URL.Path == "/version":
		_, _ = io.WriteString(w, `{"etcdserver":"`+etcdVersion+`","etcdcluster":"`+etcdVersion+`","storage":"`+etcdVersion+`"}`)
	case r.URL.Path == "/health":
		s.serveHealth(w, r)
	case r.URL.Path == "/metrics":
		err = s.serveMetrics(j.ctx, w, r)
	case checks[first] != nil:
		s.serveChecks(w, r, checks[first], rest)
	case first != "v3" && first != "v3beta":
		err = status.Error(codes.NotFound, "Not Found")
	case routes[rest] == "" || r.Method != http.MethodPost:
		err = status.Error(codes.Unimplemented, "quorate: this method is not implemented")
	default:
		if j.method = s.methods[routes[rest]]; j.method.ClientStreams {
			_ = j.control.EnableFullDuplex()
			// Ends a read of the body that outlasts the handler.
			defer func() { _ = j.control.SetReadDeadline(time.Now()) }()
			if r.ProtoMajor == 1 {
				w.Header().Set("Connection", "close")
			}
		}
		err = j.method.Handler(s, j)
	}
	if err != nil {
		j.fail(err)
	}
}

func metadataOf(h http.Header) metadata.MD {
	return metadata.MD{
		rpctypes.TokenFieldNameSwagger:    h["Authorization"],
		rpctypes.TokenFieldNameGRPC:       h["Grpc-Metadata-Token"],
		rpctypes.MetadataRequireLeaderKey: h["Grpc-Metadata-Hasleader"],

		"traceparent": h["Traceparent"],
		"tracestate":  h["Tracestate"],
		fieldExplain:  h["Quorate-Explain"],
	}
}

// fromForeignPage reports whether a web page may have sent the request: from another origin, or to a
// name of its own that it has pointed at this node.
func (s *Server) fromForeignPage(r *http.Request) bool {
	if new(http.CrossOriginProtection).Check(r) != nil {
		return true
	}
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = strings.Trim(r.Host, "[]")
	}
	_, err = netip.ParseAddr(host)
	known := func(name string) bool { return strings.EqualFold(name, host) }
	return s.opts.Gateway.Open() && err != nil && host != "" && !known("localhost") && !slices.ContainsFunc(s.opts.Hosts, known)
}
