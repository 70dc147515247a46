package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// errNoToken is the error of a request without a token on a node that wants one.
var errNoToken = &kv.Error{Code: kv.CodeUnauthenticated, Outcome: kv.OutcomeNotApplied, Detail: "no token"}

// refusals has the errors for the reasons that a code does not tell apart.
var refusals = map[kvpb.Reason]error{
	kvpb.Reason_REASON_NO_KEYSPACE:     status.Error(codes.Unavailable, "quorate: the keyspace of this port does not exist"),
	kvpb.Reason_REASON_NOT_OPEN:        status.Error(codes.Unavailable, "quorate: the keyspace of this port is not open"),
	kvpb.Reason_REASON_FUTURE_REVISION: rpctypes.ErrGRPCFutureRev,
	kvpb.Reason_REASON_LEASE_NOT_FOUND: rpctypes.ErrGRPCLeaseNotFound,
	kvpb.Reason_REASON_LEASE_EXISTS:    rpctypes.ErrGRPCLeaseExist,
	kvpb.Reason_REASON_KEY_NOT_FOUND:   rpctypes.ErrGRPCKeyNotFound,
}

// etcdError returns the error that etcd's clients expect.
func etcdError(err error) error {
	var e *kv.Error
	if !errors.As(err, &e) {
		return err // nil, or already one of etcd's
	}
	switch {
	case e == errNoToken:
		return rpctypes.ErrGRPCUserEmpty
	case e.Outcome == kv.OutcomeUnknown:
		return rpctypes.ErrGRPCTimeout
	case refusals[e.Reason] != nil:
		return refusals[e.Reason]
	}
	switch e.Code {
	case kv.CodeUnauthenticated:
		return rpctypes.ErrGRPCInvalidAuthToken
	case kv.CodeForbidden:
		return rpctypes.ErrGRPCPermissionDenied
	case kv.CodeTooLarge, kv.CodeKeyTooLong:
		return rpctypes.ErrGRPCRequestTooLarge
	case kv.CodeOverloaded:
		return rpctypes.ErrGRPCRequestTooManyRequests
	case kv.CodeStorageFull:
		return rpctypes.ErrGRPCNoSpace
	case kv.CodeVersionTooOld, kv.CodeCursorExpired:
		return rpctypes.ErrGRPCCompacted
	case kv.CodeTimeout, kv.CodeOutcomeUnknown:
		return rpctypes.ErrGRPCTimeout
	case kv.CodeDraining:
		return rpctypes.ErrGRPCStopped
	case kv.CodeUnavailable, kv.CodeNotLeader, kv.CodeNoReplica, kv.CodeWrongShard:
		return rpctypes.ErrGRPCNoLeader
	case kv.CodeCorrupt:
		return rpctypes.ErrGRPCCorrupt
	case kv.CodeInvalid:
		return status.Error(codes.InvalidArgument, "quorate: "+e.Detail)
	case kv.CodeNotFound, kv.CodeConflict:
		return status.Error(codes.FailedPrecondition, "quorate: "+e.Detail)
	default:
		return status.Error(codes.Internal, "quorate: "+e.Error())
	}
}

// streamError is etcdError for a stream that requires no leader, and for what clients call before they open
// one. clientv3 opens it again only after an error with the code Unavailable that is not one of etcd's.
func streamError(err error) error {
	var refusal *gateway.Refusal
	tooFast := errors.As(err, &refusal) && refusal.RetrySeconds > 0
	if known := etcdError(err); !tooFast && known != rpctypes.ErrGRPCNoLeader && known != rpctypes.ErrGRPCTimeout {
		return known
	}
	return status.Error(codes.Unavailable, "quorate: "+kv.AsError(err).Detail)
}

func isCompacted(err error) bool {
	code, _ := codeOf(err)
	return code == kv.CodeVersionTooOld || code == kv.CodeCursorExpired
}

// isFailure reports whether an error is the cluster's, and not the request's or its client's.
func isFailure(err error) bool {
	switch code, _ := codeOf(err); code {
	case kv.CodeUnavailable, kv.CodeTimeout, kv.CodeOutcomeUnknown, kv.CodeOverloaded:
		return !errors.Is(err, context.Canceled)
	}
	return false
}

// codeOf returns how an error counts in metrics. One of etcd's own refuses the request as it stands.
func codeOf(err error) (kv.Code, kv.Outcome) {
	var e *kv.Error
	switch {
	case err == nil:
		return "", kv.OutcomeNone
	case errors.As(err, &e):
		return e.Code, e.Outcome
	default:
		return kv.CodeInvalid, kv.OutcomeNotApplied
	}
}
