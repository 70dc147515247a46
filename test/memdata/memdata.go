// Package memdata is a database in memory for tests of the client and the command line. It has
// everything that the HTTP server needs of a node, without replication, disks or shards.
package memdata

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Store is the map. It is one shard on one node, and always its leader.
type Store struct {
	Node  kv.NodeID
	Shard kv.ShardID

	mu      sync.Mutex
	items   map[string]*kvpb.Item
	keys    []string // of items, in order
	version kv.Version
	done    map[[2]uint64]remembered // by request id
	failure error
	changes []*kvpb.Change // all, in order
	floor   kv.Version     // no older history can be read
	changed chan struct{}  // closed with the next change
}

type remembered struct {
	fingerprint uint64
	results     []*kvpb.TxnResult
}

// firstVersion is that of an empty store.
const firstVersion = kv.Version(1_700_000_000_000 << 20)

// New makes an empty store.
func New(node kv.NodeID, shard kv.ShardID) *Store {
	return &Store{
		Node: node, Shard: shard,
		items: map[string]*kvpb.Item{}, version: firstVersion, floor: firstVersion, done: map[[2]uint64]remembered{},
		changed: make(chan struct{}),
	}
}

// Fail makes every later call fail with err; nil ends it.
func (s *Store) Fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failure = err
}

// Len returns the number of keys.
func (s *Store) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.keys)
}

func (s *Store) served(o kv.ReadOptions) kv.Served {
	return kv.Served{Shard: s.Shard, Node: s.Node, Consistency: o.Consistency}
}

// Forget ends reads and watches that begin before the present version.
func (s *Store) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.floor = s.version
}

// viewLocked returns the store that a read sees: s itself or, for a past version, a copy.
func (s *Store) viewLocked(o kv.ReadOptions) (*Store, error) {
	if s.failure != nil || o.At == 0 || o.At >= s.version {
		return s, s.failure
	}
	if o.At < s.floor {
		return nil, kv.Errorf(kv.CodeVersionTooOld, kv.OutcomeNone, "older history was forgotten")
	}
	past := New(s.Node, s.Shard)
	for _, c := range s.changes {
		key := string(c.Item.Key)
		switch {
		case c.Item.Version > uint64(o.At):
		case c.Deleted:
			delete(past.items, key)
		case c.Touched:
			past.items[key] = proto.CloneOf(past.items[key])
			past.items[key].ExpiresMs = c.Item.ExpiresMs
		default:
			past.items[key] = c.Item
		}
	}
	past.keys = slices.Sorted(maps.Keys(past.items))
	return past, nil
}

// Get reads one key.
func (s *Store) Get(_ context.Context, key []byte, o kv.ReadOptions) (kv.Reading, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	view, err := s.viewLocked(o)
	if err != nil {
		return kv.Reading{}, err
	}
	return kv.Reading{Item: view.items[string(key)], Served: s.served(o)}, nil
}

// MultiGet reads keys.
func (s *Store) MultiGet(ctx context.Context, keys [][]byte, o kv.ReadOptions) ([]kv.Reading, error) {
	out := make([]kv.Reading, len(keys))
	for i, key := range keys {
		var err error
		if out[i], err = s.Get(ctx, key, o); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Cut returns the present version.
func (s *Store) Cut(context.Context, ...kv.Span) (kv.Version, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.version, s.failure
}

// Scan reads one page.
func (s *Store) Scan(_ context.Context, r kv.ScanRequest) (kv.Page, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	view, err := s.viewLocked(r.Read)
	if err != nil {
		return kv.Page{}, err
	}
	page := kv.Page{Served: []kv.Served{s.served(r.Read)}}
	from, to := view.bounds(r.Start, r.End)
	keys := slices.Clone(view.keys[from:to])
	if r.Reverse {
		slices.Reverse(keys)
	}
	limit := r.Limit
	if limit == 0 {
		limit = kv.ScanItemsDefault
	}
	for _, key := range keys {
		folded, ok := fold(key, r.Delimiter, r.PrefixLen)
		if n := len(page.CommonPrefixes); ok && n > 0 && string(page.CommonPrefixes[n-1]) == folded {
			continue
		}
		if len(page.Items)+len(page.CommonPrefixes) == limit {
			page.More, page.Resume = true, []byte(key)
			if r.Reverse {
				page.Resume = append(page.Resume, 0) // its exclusive end
			}
			break
		}
		switch {
		case ok:
			page.CommonPrefixes = append(page.CommonPrefixes, []byte(folded))
		case r.KeysOnly:
			it := view.items[key]
			page.Items = append(page.Items, &kvpb.Item{Key: it.Key, Version: it.Version, ContentType: it.ContentType, ExpiresMs: it.ExpiresMs})
		default:
			page.Items = append(page.Items, view.items[key])
		}
	}
	return page, nil
}

func fold(key string, delimiter []byte, prefixLen int) (string, bool) {
	if len(delimiter) == 0 {
		return "", false
	}
	i := bytes.Index([]byte(key[prefixLen:]), delimiter)
	if i < 0 {
		return "", false
	}
	return key[:prefixLen+i+len(delimiter)], true
}

func (s *Store) bounds(start, end []byte) (from, to int) {
	from, _ = slices.BinarySearch(s.keys, string(start))
	to = len(s.keys)
	if len(end) > 0 {
		to, _ = slices.BinarySearch(s.keys, string(end))
	}
	return from, max(from, to)
}

// Txn applies one transaction.
func (s *Store) Txn(_ context.Context, t *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	results, replayed, err := s.applyLocked([]*kvpb.Txn{t}, id)
	if err != nil {
		return kv.Written{}, err
	}
	if results[0].Status == kvpb.Status_STATUS_CONFLICT {
		return kv.Written{}, &kv.Error{Code: kv.CodeConflict, Outcome: kv.OutcomeNotApplied, Detail: results[0].Detail}
	}
	return kv.Written{Result: results[0], Replayed: replayed, Served: s.served(kv.ReadOptions{})}, nil
}

// Batch applies independent transactions.
func (s *Store) Batch(_ context.Context, txns []*kvpb.Txn, id *kvpb.RequestID) []kv.BatchResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]kv.BatchResult, len(txns))
	results, replayed, err := s.applyLocked(txns, id)
	for i := range out {
		switch {
		case err != nil:
			out[i].Err = err
		case results[i].Status == kvpb.Status_STATUS_CONFLICT:
			out[i].Err = &kv.Error{Code: kv.CodeConflict, Outcome: kv.OutcomeNotApplied, Detail: results[i].Detail}
		default:
			out[i].Written = kv.Written{Result: results[i], Replayed: replayed, Served: s.served(kv.ReadOptions{})}
		}
	}
	return out
}

// DeleteRange deletes keys.
func (s *Store) DeleteRange(_ context.Context, start, end []byte, _ *kvpb.RequestID) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure != nil {
		return 0, s.failure
	}
	return s.deleteLocked(start, end), nil
}

func (s *Store) deleteLocked(start, end []byte) int {
	from, to := s.bounds(start, end)
	s.version++
	for _, key := range s.keys[from:to] {
		s.changedLocked(&kvpb.Change{Item: &kvpb.Item{Key: []byte(key), Version: uint64(s.version)}, Deleted: true, Previous: s.items[key].Version})
		delete(s.items, key)
	}
	s.keys = slices.Delete(s.keys, from, to)
	return to - from
}

func (s *Store) applyLocked(txns []*kvpb.Txn, id *kvpb.RequestID) (results []*kvpb.TxnResult, replayed bool, err error) {
	if s.failure != nil {
		return nil, false, s.failure
	}
	if id != nil {
		if old, ok := s.done[[2]uint64{id.Hi, id.Lo}]; ok {
			if old.fingerprint != id.Fingerprint {
				return nil, false, kv.Errorf(kv.CodeIdempotencyMismatch, kv.OutcomeNotApplied, "another request had this id")
			}
			return old.results, true, nil
		}
	}
	for _, t := range txns {
		results = append(results, s.txnLocked(t))
	}
	if id != nil {
		s.done[[2]uint64{id.Hi, id.Lo}] = remembered{id.Fingerprint, results}
	}
	return results, false, nil
}

func (s *Store) txnLocked(t *kvpb.Txn) *kvpb.TxnResult {
	ops, res := t.Then, &kvpb.TxnResult{Status: kvpb.Status_STATUS_OK, Succeeded: true}
	for i, g := range t.Guards {
		if s.holdsLocked(g) {
			continue
		}
		res.Succeeded, res.FailedGuard, res.CurrentVersion = false, uint32(i), s.items[string(g.Key)].GetVersion()
		ops = t.Otherwise
		if len(ops) == 0 || g.Fence {
			res.Status = kvpb.Status_STATUS_CONDITION_FAILED
			return res
		}
		break
	}
	if detail := s.checkLocked(ops); detail != "" {
		return &kvpb.TxnResult{Status: kvpb.Status_STATUS_CONFLICT, Detail: detail}
	}
	s.version++
	for _, op := range ops {
		res.Ops = append(res.Ops, s.opLocked(op, res))
	}
	return res
}

func (s *Store) holdsLocked(g *kvpb.Guard) bool {
	item := s.items[string(g.Key)]
	switch g.Kind {
	case kvpb.GuardKind_GUARD_UNCHANGED: // it does not remember deletions
		from, to := s.bounds(g.Key, g.EndKey)
		return !slices.ContainsFunc(s.keys[from:to], func(key string) bool { return s.items[key].Version > g.Versions[0] })
	case kvpb.GuardKind_GUARD_EXISTS:
		return item != nil
	case kvpb.GuardKind_GUARD_ABSENT:
		return item == nil
	case kvpb.GuardKind_GUARD_VERSION_EQ:
		return item != nil && slices.Contains(g.Versions, item.Version)
	case kvpb.GuardKind_GUARD_VERSION_NE:
		return item == nil || !slices.Contains(g.Versions, item.Version)
	case kvpb.GuardKind_GUARD_AT_LEAST, kvpb.GuardKind_GUARD_AT_MOST:
		n, _ := strconv.ParseInt(string(item.GetValue()), 10, 64)
		return n == g.Bound || (n > g.Bound) == (g.Kind == kvpb.GuardKind_GUARD_AT_LEAST)
	default:
		return item != nil && bytes.Equal(item.Value, g.Value)
	}
}

// checkLocked returns why the operations do not fit the stored data, "" if they do.
func (s *Store) checkLocked(ops []*kvpb.Op) string {
	for _, op := range ops {
		item := s.items[string(op.Key)]
		if op.Kind != kvpb.OpKind_OP_ADD || item == nil {
			continue
		}
		n, err := strconv.ParseInt(string(item.Value), 10, 64)
		if sum := n + op.Delta; err != nil || (sum > n) != (op.Delta > 0) {
			return "the value is not a number that this can be added to"
		}
	}
	return ""
}

func (s *Store) opLocked(op *kvpb.Op, res *kvpb.TxnResult) *kvpb.OpResult {
	old := s.items[string(op.Key)]
	out := &kvpb.OpResult{Found: old != nil, PreviousVersion: old.GetVersion()}
	expires := int64(0)
	if op.TtlMs > 0 {
		expires = s.version.Millis() + op.TtlMs
	}
	if op.KeepExpiry && old != nil {
		expires = old.ExpiresMs
	}
	switch op.Kind {
	case kvpb.OpKind_OP_GET:
		out.Item = old
		return out
	case kvpb.OpKind_OP_DELETE_RANGE:
		out.Deleted, out.Resume = uint32(s.deleteLocked(op.Key, op.EndKey)), op.EndKey
	case kvpb.OpKind_OP_DELETE:
		if old != nil {
			i, _ := slices.BinarySearch(s.keys, string(op.Key))
			s.keys = slices.Delete(s.keys, i, i+1)
			s.changedLocked(&kvpb.Change{Item: &kvpb.Item{Key: op.Key, Version: uint64(s.version)}, Deleted: true, Previous: old.Version})
			delete(s.items, string(op.Key))
			out.Deleted = 1
		}
	case kvpb.OpKind_OP_TOUCH:
		if old == nil {
			return out
		}
		touched := proto.CloneOf(old)
		touched.ExpiresMs = expires
		s.items[string(op.Key)] = touched
		s.changedLocked(&kvpb.Change{Item: &kvpb.Item{Key: op.Key, Version: uint64(s.version), ExpiresMs: expires}, Touched: true, Previous: old.Version})
	case kvpb.OpKind_OP_ADD:
		n, _ := strconv.ParseInt(string(old.GetValue()), 10, 64) // checkLocked saw that it is one
		out.Number = n + op.Delta
		s.putLocked(&kvpb.Item{Key: op.Key, Value: strconv.AppendInt(nil, out.Number, 10), Version: uint64(s.version), ExpiresMs: expires})
	default:
		s.putLocked(&kvpb.Item{Key: op.Key, Value: op.Value, Version: uint64(s.version), ContentType: op.ContentType, ExpiresMs: expires})
	}
	out.ExpiresMs = expires
	res.Version = uint64(s.version)
	return out
}

func (s *Store) putLocked(item *kvpb.Item) {
	key := string(item.Key)
	if s.items[key] == nil {
		i, _ := slices.BinarySearch(s.keys, key)
		s.keys = slices.Insert(s.keys, i, key)
	}
	s.changedLocked(&kvpb.Change{Item: item, Previous: s.items[key].GetVersion()})
	s.items[key] = item
}
