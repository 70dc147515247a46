package gateway

import (
	"context"
	"iter"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Data is the data plane. Its methods may block until the context's deadline,
// may be called from any goroutine, and own the keys and values they are given.
// Errors are *kv.Error; anything else counts as a bug. The caller owns what is
// returned and does not change it.
type Data interface {
	// Get reads one key; a missing one is a Reading without an Item.
	Get(ctx context.Context, key []byte, opts kv.ReadOptions) (kv.Reading, error)
	// MultiGet reads keys, each as Get would, and answers in their order.
	MultiGet(ctx context.Context, keys [][]byte, opts kv.ReadOptions) ([]kv.Reading, error)
	// Scan reads one page of a range.
	Scan(ctx context.Context, req kv.ScanRequest) (kv.Page, error)
	// Cut returns a version at which everything in some ranges can be read as one state.
	Cut(ctx context.Context, spans ...kv.Span) (kv.Version, error)
	// Watch returns the changes of some ranges, each once, by version. It answers every second, also
	// without changes, until ctx ends or after an error. The first answer comes before all changes.
	Watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error]
	// Txn applies one transaction. A nil id means that the caller will not ask
	// again. A false guard without an else branch is not an error but
	// STATUS_CONDITION_FAILED in the result.
	Txn(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error)
	// TxnWait is Txn, but while the transaction fails because a key exists, it waits for up to wait
	// until the key is removed, and tries again. The client has waited before, and keeps its place. It
	// calls still every few seconds, and returns its error. ctx ends later than the wait.
	TxnWait(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID, waited, wait time.Duration, still func() error) (kv.Written, error)
	// Batch applies independent transactions and answers in their order.
	Batch(ctx context.Context, txns []*kvpb.Txn, id *kvpb.RequestID) []kv.BatchResult
	// DeleteRange deletes the keys in [start, end), an empty end having no bound,
	// and returns how many there were, also with an error. It is not atomic.
	DeleteRange(ctx context.Context, start, end []byte, id *kvpb.RequestID) (int, error)
}

// Access has the valid tokens. Its method is called for every request.
type Access interface {
	// Table returns the tokens as this node knows them. kv.CodeUnavailable: it has not
	// heard from the cluster for so long that they may have changed.
	Table() (*access.Table, error)
}

// LastAccess is an Access that lets a node serve requests with NeedLastToken while it is cut off from
// the cluster.
type LastAccess interface {
	// LastTable returns the tokens as this node knows them, however old that is.
	LastTable() *access.Table
}
