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

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
)

// route serves the JSON form of one method.
type route func(context.Context, *jsonStream) error

func (s *Server) jsonRoutes() map[string]route {
	return map[string]route{
		"kv/range": unary(s.Range), "kv/put": unary(s.Put), "kv/deleterange": unary(s.DeleteRange),
		"kv/txn": unary(s.Txn), "kv/compaction": unary(s.Compact),
		"lease/grant": unary(s.LeaseGrant), "lease/revoke": unary(s.LeaseRevoke), "kv/lease/revoke": unary(s.LeaseRevoke),
		"lease/timetolive": unary(s.LeaseTimeToLive), "kv/lease/timetolive": unary(s.LeaseTimeToLive),
		"lease/leases": unary(s.LeaseLeases), "kv/lease/leases": unary(s.LeaseLeases),
		"cluster/member/list": unary(s.MemberList), "maintenance/status": unary(s.Status),
		"maintenance/alarm": unary(s.Alarm), "maintenance/defragment": unary(s.Defragment),
		"auth/authenticate": unary(s.Authenticate), "auth/status": unary(s.AuthStatus),
		"lease/keepalive": func(ctx context.Context, j *jsonStream) error {
			return s.keepAlive(ctx, receiver[pb.LeaseKeepAliveRequest](j), func(r *pb.LeaseKeepAliveResponse) error { return j.result(r) })
		},
		"watch": func(ctx context.Context, j *jsonStream) error {
			return s.watch(ctx, receiver[pb.WatchRequest](j), func(r *pb.WatchResponse) error { return j.result(r) }, true)
		},
	}
}

type message[M any] interface {
	*M
	proto.Message
}

func unary[Q any, P message[Q], R proto.Message](method func(context.Context, P) (R, error)) route {
	return func(ctx context.Context, j *jsonStream) error {
		req, err := receiver[Q, P](j)()
		if err != nil && !errors.Is(err, io.EOF) { // no body is an empty request
			return err
		}
		resp, err := method(ctx, req)
		if err != nil {
			return err
		}
		return j.write("", resp, "")
	}
}

// jsonStream is a request and its response, each a sequence of JSON values.
type jsonStream struct {
	w       http.ResponseWriter
	control *http.ResponseController
	body    *io.LimitedReader
	values  *json.Decoder
	begun   bool // the status is sent
}

// receiver returns a function that reads the next message, and fails with io.EOF after the last.
func receiver[Q any, P message[Q]](j *jsonStream) func() (P, error) {
	return func() (P, error) {
		var raw json.RawMessage
		req := P(new(Q))
		j.body.N = kv.JSONBodyBytesMax
		err := j.values.Decode(&raw)
		switch {
		case err != nil && j.body.N == 0:
			return req, rpctypes.ErrGRPCRequestTooLarge
		case errors.Is(err, io.EOF):
			return req, io.EOF
		case err == nil:
			err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(raw, req)
		}
		if err != nil {
			return req, status.Error(codes.InvalidArgument, err.Error())
		}
		return req, nil
	}
}

func (j *jsonStream) write(before string, m proto.Message, after string) error {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err == nil {
		text, err = json.Marshal(json.RawMessage(text)) // without protojson's random spaces
	}
	if err != nil {
		return err
	}
	j.begun = true
	_ = j.control.SetWriteDeadline(time.Now().Add(kv.RequestTimeoutMax))
	_, err = j.w.Write(slices.Concat([]byte(before), text, []byte(after)))
	return err
}

// result sends one message of a stream, in one chunk.
func (j *jsonStream) result(m proto.Message) error {
	if err := j.write(`{"result":`, m, "}\n"); err != nil {
		return err
	}
	err := j.control.Flush()
	_ = j.control.SetWriteDeadline(time.Time{})
	return err
}

var httpStatus = map[codes.Code]int{
	codes.InvalidArgument: 400, codes.FailedPrecondition: 400, codes.OutOfRange: 400, codes.Unauthenticated: 401,
	codes.PermissionDenied: 403, codes.NotFound: 404, codes.ResourceExhausted: 429, codes.Canceled: 499,
	codes.Unimplemented: 501, codes.Unavailable: 503, codes.DeadlineExceeded: 504,
}

// fail sends an error with the fields of all of etcd's releases.
func (j *jsonStream) fail(err error, stream bool) {
	st := status.Convert(err)
	code := httpStatus[st.Code()]
	if code == 0 {
		code = http.StatusInternalServerError
	}
	body := map[string]any{"code": st.Code(), "message": st.Message(), "error": st.Message()}
	if stream {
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
	version, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	stream := name == "watch" || name == "lease/keepalive"
	var err error
	switch do := s.routes[name]; {
	case s.fromForeignPage(r):
		err = status.Error(codes.PermissionDenied, "quorate: web pages cannot use this port, nor can unknown host names without --auth; see --allow-host")
	case r.URL.Path == "/version":
		_, _ = io.WriteString(w, `{"etcdserver":"`+etcdVersion+`","etcdcluster":"`+etcdVersion+`","storage":"`+etcdVersion+`"}`)
	case r.URL.Path == "/health" || r.URL.Path == "/readyz" || r.URL.Path == "/livez":
		s.serveHealth(w, r)
	case version != "v3" && version != "v3beta":
		err = status.Error(codes.NotFound, "Not Found")
	case do == nil || r.Method != http.MethodPost:
		err = status.Error(codes.Unimplemented, "quorate: this method is not implemented")
	default:
		if stream {
			_ = j.control.EnableFullDuplex()
			// Ends a read of the body that outlasts the handler.
			defer func() { _ = j.control.SetReadDeadline(time.Now()) }()
			if r.ProtoMajor == 1 {
				w.Header().Set("Connection", "close")
			}
		} else {
			_ = j.control.SetReadDeadline(time.Now().Add(kv.RequestTimeoutMax))
		}
		err = do(metadata.NewIncomingContext(r.Context(), metadataOf(r.Header)), j)
	}
	if err != nil {
		j.fail(err, stream)
	}
}

func metadataOf(h http.Header) metadata.MD {
	return metadata.MD{
		rpctypes.TokenFieldNameSwagger:    h["Authorization"],
		rpctypes.TokenFieldNameGRPC:       h["Grpc-Metadata-Token"],
		rpctypes.MetadataRequireLeaderKey: h["Grpc-Metadata-Hasleader"],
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

func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	health := map[string]string{"health": "true", "reason": ""}
	if r.URL.Path != "/livez" {
		if err := s.probe(r.Context()); err != nil {
			health["health"], health["reason"] = "false", status.Convert(err).Message()
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}
	_ = json.NewEncoder(w).Encode(health)
}
