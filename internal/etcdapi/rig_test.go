package etcdapi

import (
	"context"
	"iter"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

const patience = time.Minute

var testKeyspace = kv.KeyspaceInfo{
	Prefix: []byte("k/"), Shard: 2,
	Wanted: &kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: kv.QuotaBytesDefault},
}

// shard is a keyspace with two real state machines: the leader's, and this node's, which learns of
// writes only through linearizable reads.
type shard struct {
	gateway.Data
	leader, local *store.Replica

	down     atomic.Bool // there is no majority
	commands atomic.Int64
	tails    atomic.Int64
	pasts    atomic.Int64 // reads of keys at a version
	hold     sync.RWMutex // writes wait while it is locked

	mu      sync.Mutex
	log     []kv.Entry
	changed chan struct{}
}

var errDown = kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "no majority")

func newShard(t testing.TB) *shard {
	open := func() *store.Replica {
		db, err := store.Open(store.Options{Dir: "store", FS: engine.NewMemFS(), Logger: slog.New(slog.DiscardHandler), MemtableBytes: 4 << 20})
		must(t, err)
		t.Cleanup(func() { must(t, db.Close()) })
		keys := testKeyspace.Span()
		r, err := db.OpenReplica(2, &kvpb.ShardDescriptor{Shard: 2, Generation: 1, Start: keys.Start, End: keys.End})
		must(t, err)
		return r
	}
	s := &shard{leader: open(), local: open(), changed: make(chan struct{})}
	s.log = []kv.Entry{{Index: 1, Term: 1, Stamp: kv.Stamp{Term: 1, Ceiling: 1 << 62}}}
	_, err := s.leader.Apply(s.log)
	must(t, err)
	s.propose(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_KEYSPACE, Shape: &kvpb.ShapeChange{Generation: 1, Keyspace: testKeyspace.Wanted}})
	s.catchUp()
	return s
}

// sure is for what a state machine in memory cannot fail at.
func sure[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (s *shard) propose(c *kvpb.Command) *kvpb.Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := kv.Entry{
		Index: uint64(len(s.log) + 1), Term: 1, Format: kv.EntryFormat4,
		Stamp:    kv.Stamp{Term: 1, Version: s.leader.Applied().LastVersion + 2, NowMs: 1},
		Commands: []kv.EntryCommand{{Data: sure(proto.Marshal(c)), Versions: uint32(max(1, len(c.Txns)))}},
	}
	s.log = append(s.log, e)
	result := &kvpb.Result{}
	sure(0, proto.Unmarshal(sure(s.leader.Apply([]kv.Entry{e}))[0].Results[0], result))
	close(s.changed)
	s.changed = make(chan struct{})
	return result
}

func (s *shard) catchUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	sure(s.local.Apply(s.log[s.local.Applied().Index:]))
}

func (s *shard) Txn(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error) {
	result := s.Batch(ctx, []*kvpb.Txn{txn}, id)[0]
	return result.Written, result.Err
}

func (s *shard) Batch(_ context.Context, txns []*kvpb.Txn, _ *kvpb.RequestID) []kv.BatchResult {
	s.commands.Add(1)
	s.hold.RLock()
	defer s.hold.RUnlock()
	out, err := make([]kv.BatchResult, len(txns)), kv.CheckTxns(txns...)
	if s.down.Load() {
		err = errDown
	}
	if err != nil {
		for i := range out {
			out[i].Err = err
		}
		return out
	}
	for i, res := range s.propose(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: txns}).Txns {
		if out[i].Written.Result = res; res.Reason != 0 {
			out[i] = kv.BatchResult{Err: kv.Refused(res.Reason, kv.OutcomeNotApplied, res.Detail)}
		}
	}
	return out
}

func (s *shard) ReadKeyspace(_ context.Context, _ []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	req.Keyspace, req.AtRevision, req.At, req.MinVersion = opts.Keyspace, opts.AtRevision, uint64(opts.At), uint64(opts.At)
	if req.Tail != nil {
		s.tails.Add(1)
	} else if opts.At != 0 {
		s.pasts.Add(1)
	}
	resp := s.local.Read(req)
	if opts.Consistency != kv.Stale || resp.Status != kvpb.Status_STATUS_OK && resp.Reason != kvpb.Reason_REASON_COMPACTED {
		if s.down.Load() {
			return nil, kv.Served{}, errDown
		}
		s.catchUp()
		resp = s.local.Read(req)
	}
	if resp.Reason != 0 {
		return nil, kv.Served{}, kv.Refused(resp.Reason, kv.OutcomeNone, resp.Detail)
	} else if resp.Status == kvpb.Status_STATUS_VERSION_TOO_OLD {
		return nil, kv.Served{}, kv.Errorf(kv.CodeVersionTooOld, kv.OutcomeNone, "%s", resp.Detail)
	} else if resp.Status != kvpb.Status_STATUS_OK {
		return nil, kv.Served{}, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "%s", resp.Detail)
	}
	return resp, kv.Served{Node: 2, LastVersion: kv.Version(resp.LastVersion), NowMs: resp.NowMs, Keyspace: resp.Keyspace, At: kv.Version(resp.At)}, nil
}

func (s *shard) Watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		for after := uint64(req.Since); !s.down.Load(); {
			s.mu.Lock()
			changed := s.changed
			s.mu.Unlock()
			resp := s.leader.Read(&kvpb.ReadRequest{Tail: &kvpb.Tail{Start: req.Spans[0].Start, After: after, LimitBytes: 64 << 10, Previous: true}})
			if after = resp.Through; !yield(kv.Changes{Changes: resp.Changes, Through: kv.Version(after)}, nil) {
				return
			}
			if len(resp.Changes) == 0 {
				select {
				case <-changed:
				case <-ctx.Done():
					return
				}
			}
		}
		yield(kv.Changes{}, errDown)
	}
}

// tokens is a node's view of the tokens.
type tokens struct {
	table *access.Table
	stale atomic.Bool
}

// newTokens returns tokens of writers of prefixes, and their texts.
func newTokens(prefixes ...string) (_ *tokens, texts []string) {
	var all []kv.Token
	for _, prefix := range prefixes {
		text, id, hash := access.Mint()
		all, texts = append(all, kv.Token{ID: id, Hash: hash, Grants: []kv.Grant{{Role: kv.RoleWriter, Prefix: []byte(prefix)}}}), append(texts, text)
	}
	return &tokens{table: access.NewTable(all, nil)}, texts
}

func (k *tokens) LastTable() *access.Table { return k.table }

func (k *tokens) Table() (*access.Table, error) {
	if k.stale.Load() {
		return nil, errDown
	}
	return k.table, nil
}

// rig is a port on loopback, with a client.
type rig struct {
	*shard
	t       testing.TB
	ctx     context.Context
	server  *Server
	address string
	conn    *grpc.ClientConn
	kv      pb.KVClient
	leases  pb.LeaseClient
}

func newRig(t testing.TB, o gateway.Options) *rig {
	r := &rig{shard: newShard(t), t: t}
	if o.Data = r.shard; o.Level == nil {
		o.Level = func() kv.Level { return kv.LevelNewest }
	}
	r.server = New(Options{
		Gateway: gateway.New(o), Keyspace: "k", Self: 1, Logger: slog.New(slog.DiscardHandler), NodeMetrics: NewNodeMetrics(),
		Find:    func(string) (kv.KeyspaceInfo, bool) { return testKeyspace, true },
		Cluster: func() string { return "test" },
		Members: func(context.Context) []Member { return []Member{{1, "n1", "http://n1:2379", "http://n1:7101"}} },
		Leader: func(kv.ShardID) kv.NodeID {
			if r.down.Load() {
				return 0
			}
			return 2
		},
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { r.server.Serve(l) })
	r.address = l.Addr().String()
	r.conn, err = grpc.NewClient(r.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(func() {
		cancel()
		must(t, r.conn.Close())
		r.server.Shutdown(context.Background())
		serving.Wait()
	})
	r.ctx, r.kv, r.leases = ctx, pb.NewKVClient(r.conn), pb.NewLeaseClient(r.conn)
	return r
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func second[T any](_ T, err error) error { return err }

// put returns the revision of a put.
func (r *rig) put(key, value string) int64 {
	r.t.Helper()
	resp, err := r.kv.Put(r.ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	must(r.t, err)
	return resp.Header.Revision
}

func (r *rig) grant(id int64) {
	r.t.Helper()
	must(r.t, second(r.leases.LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 60})))
}

func (r *rig) await(what string, ok func() bool) {
	r.t.Helper()
	for !ok() {
		if !task.Pause(r.ctx, time.Millisecond) {
			r.t.Fatalf("waited in vain until %s", what)
		}
	}
}

// loseMajority returns when the port has noticed.
func (r *rig) loseMajority() {
	r.catchUp()
	r.down.Store(true)
	r.await("the leader is missed", func() bool { return !r.server.leader.calls.holds() })
}
