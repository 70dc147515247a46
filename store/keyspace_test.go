package store

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

const testQuota = 7000

var spacePrefixKey = []byte("k/")

// spaced is a replica whose range is the prefix k/.
type spaced struct {
	t   *testing.T
	db  *DB
	r   *Replica
	l   *logWriter
	log []kv.Entry

	format uint32 // of the next entries
}

func newPlain(t *testing.T) *spaced {
	s := &spaced{t: t, db: mustOpen(t, engine.NewMemFS()), l: newLog()}
	t.Cleanup(func() { mustClose(t, s.db) })
	var err error
	if s.r, err = s.db.OpenReplica(testShard, &kvpb.ShardDescriptor{Shard: uint64(testShard), Generation: 1, Start: spacePrefixKey, End: []byte("k0")}); err != nil {
		t.Fatal(err)
	}
	s.log = append(s.log, s.l.startTerm())
	mustApply(t, s.r, s.log...)
	return s
}

func newSpaced(t *testing.T, stage kvpb.KeyspaceStage) *spaced {
	s := newPlain(t)
	s.want(s.stage(stage), kvpb.Status_STATUS_OK)
	return s
}

func (s *spaced) send(c *kvpb.Command) *kvpb.Result {
	s.t.Helper()
	s.log = append(s.log, s.l.entry(c))
	s.log[len(s.log)-1].Format = s.format
	return decodeResult(s.t, mustApply(s.t, s.r, s.log[len(s.log)-1])[0].Results[0])
}

func (s *spaced) want(res *kvpb.Result, status kvpb.Status) {
	s.t.Helper()
	if res.Status != status {
		s.t.Fatalf("got %v, want %v", res, status)
	}
}

func (s *spaced) rules(k *kvpb.Keyspace) *kvpb.Result {
	return s.send(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_KEYSPACE, Shape: &kvpb.ShapeChange{Generation: s.r.Descriptor().Generation, Keyspace: k}})
}

func (s *spaced) stage(stage kvpb.KeyspaceStage) *kvpb.Result {
	return s.rules(&kvpb.Keyspace{Name: "k", Stage: stage, QuotaBytes: testQuota})
}

func (s *spaced) txn(t *kvpb.Txn) *kvpb.TxnResult {
	s.t.Helper()
	res := s.send(write(t))
	s.want(res, kvpb.Status_STATUS_OK)
	return res.Txns[0]
}

// do runs operations, and expects them to be refused for a reason unless that is 0.
func (s *spaced) do(reason kvpb.Reason, ops ...*kvpb.Op) *kvpb.TxnResult {
	s.t.Helper()
	res := s.txn(then(ops...))
	if res.Reason != reason || (res.Status == kvpb.Status_STATUS_OK) != (reason == 0) {
		s.t.Fatalf("got %v, want %v", res, reason)
	}
	return res
}

func (s *spaced) read(req *kvpb.ReadRequest) *kvpb.ReadResponse {
	s.t.Helper()
	resp := s.r.Read(req)
	if resp.Status != kvpb.Status_STATUS_OK {
		s.t.Fatalf("%v: %v", req, resp)
	}
	return resp
}

func (s *spaced) item(key string) *kvpb.Item { return get(s.r, key).Gets[0].Item }

func (s *spaced) status() *kvpb.KeyspaceStatus {
	_, status := s.r.Keyspace()
	return status
}

func (s *spaced) pass(d time.Duration) {
	s.l.nowMs += d.Milliseconds()
	s.l.last = max(s.l.last, kv.VersionAt(s.l.nowMs))
}

func (s *spaced) sweep(p SweepPolicy) bool {
	c, due := s.r.SweepCommand(s.l.nowMs, p)
	if due {
		s.want(s.send(c), kvpb.Status_STATUS_OK)
	}
	return due
}

// sweepAll sweeps until nothing is due.
func (s *spaced) sweepAll(p SweepPolicy) {
	for n := 0; s.sweep(p); n++ {
		if n > 100 {
			s.t.Fatal("the sweeps do not end")
		}
	}
}

func (s *spaced) image() []byte {
	image, err := s.r.Image()
	if err != nil {
		s.t.Fatal(err)
	}
	var b bytes.Buffer
	_, err = image.WriteTo(&b)
	if err := closeWith(image, err); err != nil {
		s.t.Fatal(err)
	}
	return b.Bytes()
}

func aboutLease(kind kvpb.OpKind, id int64) *kvpb.Op {
	return &kvpb.Op{Kind: kind, Key: spacePrefixKey, Lease: id}
}

func grant(id, ttlMs int64) *kvpb.Op {
	op := aboutLease(kvpb.OpKind_OP_GRANT, id)
	op.TtlMs = ttlMs
	return op
}

func leased(key string, id int64) *kvpb.Op {
	op := put(key, "1")
	op.Lease = id
	return op
}

func TestKeyspaceNeedsAnEmptyShard(t *testing.T) {
	s := newPlain(t)
	s.do(kvpb.Reason_REASON_NO_KEYSPACE, grant(1, 2000))
	s.do(0, put("k/a", "1"))
	s.want(s.stage(kvpb.KeyspaceStage_STAGE_OPEN), kvpb.Status_STATUS_CONFLICT)
	s.do(0, del("k/a"))
	for range 2 {
		s.want(s.stage(kvpb.KeyspaceStage_STAGE_OPEN), kvpb.Status_STATUS_OK)
	}
	s.want(s.stage(kvpb.KeyspaceStage_STAGE_LOADING), kvpb.Status_STATUS_CONFLICT)
	s.want(s.rules(nil), kvpb.Status_STATUS_CONFLICT)
	if g, r := s.r.Descriptor().Generation, s.status().Revision; g != 2 || r != 1 {
		t.Errorf("generation %d, revision %d", g, r)
	}
	if res := s.txn(&kvpb.Txn{Keyspace: "other", Then: []*kvpb.Op{put("k/a", "1")}}); res.Reason != kvpb.Reason_REASON_NO_KEYSPACE {
		t.Errorf("a write to another keyspace: %v", res)
	}
}

// K1 and K3.
func TestKeyspaceStaysOneShard(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	change := &kvpb.ShapeChange{Generation: 2, SplitKey: []byte("k/m"), Into: 3, FrozenIndex: 1, Other: &kvpb.ShardDescriptor{Shard: 9, Start: []byte("k0")}}
	for _, kind := range []kvpb.CommandKind{kvpb.CommandKind_COMMAND_SPLIT_PREPARE, kvpb.CommandKind_COMMAND_FREEZE, kvpb.CommandKind_COMMAND_ABSORB} {
		s.want(s.send(&kvpb.Command{Kind: kind, Shape: change}), kvpb.Status_STATUS_CONFLICT)
	}
	s.do(0, grant(1, 2000))
	s.do(0, leased("k/a", 1))
	key := &kvpb.LockedKey{Key: []byte("k/a"), Write: true}
	lock := &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_LOCK, Attempt: attemptOf(1, key)}
	if res := s.send(lock); res.Reason != kvpb.Reason_REASON_SEVERAL_SHARDS {
		t.Fatalf("a lock for writing: %v", res)
	}
	key.Write = false
	s.want(s.send(lock), kvpb.Status_STATUS_OK)
	s.want(s.send(write(then(aboutLease(kvpb.OpKind_OP_REVOKE, 1)))), kvpb.Status_STATUS_LOCKED)
	at := attemptOf(2, &kvpb.LockedKey{Key: []byte("z"), Lock: 1, Write: true})
	at.Anchor = []byte("k/b")
	res := s.send(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_DECIDE, Attempt: at, Txns: []*kvpb.Txn{then(put("k/b", "1"), put("z", "1"))}})
	if len(res.Txns) != 1 || res.Txns[0].Reason != kvpb.Reason_REASON_SEVERAL_SHARDS {
		t.Fatalf("a decision that writes: %v", res)
	}
}

func TestLeasesExpire(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	s.do(0, grant(1, 5000))
	s.do(0, leased("k/a", 1), leased("k/b", 1))
	s.pass(4999 * time.Millisecond)
	if c, due := s.r.RevokeCommand(s.l.nowMs, 0); due {
		t.Fatalf("before the deadline: %v", c)
	}
	s.pass(time.Millisecond)
	if c, due := s.r.RevokeCommand(s.l.nowMs, s.l.nowMs-4999); due {
		t.Fatalf("soon after an election: %v", c)
	}
	late, _ := s.r.RevokeCommand(s.l.nowMs, s.l.nowMs-5000)
	s.do(0, aboutLease(kvpb.OpKind_OP_RENEW, 1))
	if s.want(s.send(late), kvpb.Status_STATUS_OK); s.status().Keys != 2 {
		t.Fatal("a lease was revoked although its renewal came first")
	}
	s.pass(5 * time.Second)
	c, _ := s.r.RevokeCommand(s.l.nowMs, 0)
	s.send(c)
	if st := s.status(); st.Keys != 0 || st.Leases != 0 || st.LiveBytes != 0 || st.Revision != 3 {
		t.Fatalf("after the expiry: %v", st)
	}
	if c, due := s.r.RevokeCommand(s.l.nowMs, 0); due {
		t.Fatalf("after the expiry: %v", c)
	}
}

func TestKeyspaceTTLs(t *testing.T) {
	s := newPlain(t)
	s.rules(&kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: testQuota, DefaultTtlMs: 1000})
	s.do(0, grant(1, 5000))
	s.do(0, put("k/a", "1"), leased("k/b", 1), leased("k/c", 1))
	s.do(0, &kvpb.Op{Kind: kvpb.OpKind_OP_ADD, Key: []byte("k/b"), Delta: 1}, put("k/c", "2"))
	s.do(kvpb.Reason_REASON_KEY_LEASED, &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte("k/b"), TtlMs: 9})
	s.do(kvpb.Reason_REASON_KEY_LEASED, &kvpb.Op{Kind: kvpb.OpKind_OP_ADD, Key: []byte("k/b"), TtlMs: 9})
	if res := s.do(0, &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte("k/a"), TtlMs: 9}); res.Revised || s.item("k/a").Revision != 2 {
		t.Fatalf("a touch: %v, %v", res, s.item("k/a"))
	}
	s.pass(time.Second)
	s.sweepAll(SweepPolicy{})
	if st := s.status(); st.Keys != 1 || st.Revision != 4 || s.item("k/b").Lease != 1 {
		t.Fatalf("after the expiry: %v, %v", st, s.item("k/b"))
	}
}

// The newest revision stays readable however old it is, and the keyspace's history counts if it is longer.
func TestKeyspaceHistory(t *testing.T) {
	s := newPlain(t)
	s.rules(&kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: testQuota, HistoryMs: 60_000})
	s.do(0, put("k/a", "1"))
	s.do(0, put("k/a", "2"))
	for _, compacted := range []int64{0, 3, 3} {
		s.pass(40 * time.Second)
		if s.sweepAll(SweepPolicy{History: time.Second}); s.status().CompactedRevision != compacted {
			t.Fatalf("got %v, want %d as the compacted revision", s.status(), compacted)
		}
	}
	tail := &kvpb.Tail{Start: spacePrefixKey, After: s.read(&kvpb.ReadRequest{AtRevision: 3}).At - 1, Previous: true, LimitBytes: 1000}
	if c := s.read(&kvpb.ReadRequest{Tail: tail}).Changes; len(c) != 1 || string(c[0].PreviousItem.GetValue()) != "1" {
		t.Errorf("the newest change: %v", c)
	}
	for revision, reason := range map[int64]kvpb.Reason{2: kvpb.Reason_REASON_COMPACTED, 4: kvpb.Reason_REASON_FUTURE_REVISION} {
		if resp := s.r.Read(&kvpb.ReadRequest{AtRevision: revision}); resp.Reason != reason {
			t.Errorf("revision %d: %v", revision, resp)
		}
	}
}

// K6.
func TestKeyspaceLoads(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_LOADING)
	load := &kvpb.Op{Kind: kvpb.OpKind_OP_LOAD, Key: []byte("k/a"), Lease: 4, Revision: 90, Loaded: &kvpb.Loaded{Revision: 80, CreateRevision: 70, Writes: 3, LeaseTtlMs: 2000}}
	s.do(0, load)
	s.do(0, load)
	s.do(kvpb.Reason_REASON_NOT_OPEN, put("k/b", "1"))
	s.pass(time.Hour)
	if _, due := s.r.RevokeCommand(s.l.nowMs, 0); due || s.r.Read(&kvpb.ReadRequest{Keyspace: "k"}).Reason != kvpb.Reason_REASON_NOT_OPEN {
		t.Fatal("it serves while it loads")
	}
	s.want(s.stage(kvpb.KeyspaceStage_STAGE_OPEN), kvpb.Status_STATUS_OK)
	s.do(kvpb.Reason_REASON_NOT_OPEN, load)
	_, due := s.r.RevokeCommand(s.l.nowMs+1999, 0)
	if st := s.status(); due || st.Revision != 91 || st.CompactedRevision != 91 || st.Leases != 1 {
		t.Fatalf("opened: %v; a lease is due: %v", st, due)
	}
	if it := s.read(&kvpb.ReadRequest{AtRevision: 91, Scan: &kvpb.Scan{}}).Items[0]; it.Revision != 80 || it.CreateRevision != 70 || it.Writes != 3 || it.Lease != 4 {
		t.Fatalf("loaded: %v", it)
	}
}

// K6.
func TestKeyspaceRecovers(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	s.do(0, grant(1, 2000))
	s.do(0, leased("k/a", 1))
	d := &kvpb.ShardDescriptor{Shard: 8, Generation: 20, Start: spacePrefixKey, End: []byte("k0")}
	if err := s.db.Succeed(t.Context(), Successor{Descriptor: d, After: s.l.last, Of: []kv.ShardID{testShard}}); err != nil {
		t.Fatal(err)
	}
	var err error
	if s.r, err = s.db.OpenReplica(8, nil); err != nil {
		t.Fatal(err)
	}
	s.l.index = kv.ChildStartIndex
	mustApply(t, s.r, s.l.startTerm())
	s.pass(1000 * time.Hour) // versions stay below the ceiling
	s.l.last = s.r.Applied().LastVersion
	s.l.nowMs = time.Date(2026, 1, 1, 0, 0, 7, 0, time.UTC).UnixMilli()
	s.do(kvpb.Reason_REASON_NOT_OPEN, put("k/b", "1"))
	s.sweepAll(SweepPolicy{})
	if st := s.status(); st.Revision != 700_000 || st.CompactedRevision != 700_000 || st.Leases != 1 || s.item("k/a").Revision != 2 {
		t.Fatalf("recovered: %v", st)
	}
	s.do(0, aboutLease(kvpb.OpKind_OP_REVOKE, 1))
}

func TestKeyspaceIsDropped(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	for i := range int64(12) {
		s.do(0, grant(i+1, 2000))
		s.do(0, leased(fmt.Sprint("k/", i), i+1))
	}
	s.want(s.stage(kvpb.KeyspaceStage_STAGE_DROPPING), kvpb.Status_STATUS_OK)
	s.do(kvpb.Reason_REASON_NOT_OPEN, put("k/b", "1"))
	s.sweep(SweepPolicy{MaxItems: 5})
	newPlain(t).follow(s, true)
	s.sweepAll(SweepPolicy{MaxItems: 5})
	if res := s.do(0, put("k/1", "plain")); s.status() != nil || s.r.Stats().Keys != 1 || res.Ops[0].Found || s.item("k/1").Revision != 0 {
		t.Fatalf("dropped: %v, %v", s.status(), res)
	}
	s.do(0, del("k/1"))
	s.want(s.stage(kvpb.KeyspaceStage_STAGE_OPEN), kvpb.Status_STATUS_OK)
	if resp := s.read(&kvpb.ReadRequest{AtRevision: 1, Scan: &kvpb.Scan{}, Leases: &kvpb.LeaseQuery{}}); len(resp.Items)+len(resp.Leases) > 0 {
		t.Fatalf("made again: %v", resp)
	}
	newPlain(t).follow(s, false)
}

// A lease has no more keys than one revision can delete.
func TestKeyspaceLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("writes as many keys as one revision can hold")
	}
	s := newPlain(t)
	s.rules(&kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: kv.QuotaBytesDefault})
	s.do(0, grant(1, 2000))
	const each = 512
	for n := 0; n < kv.RevisionBytesMax/kv.KeyBytesMax; n += each {
		ops := make([]*kvpb.Op, each)
		for i := range ops {
			ops[i] = leased(fmt.Sprintf("k/%0*d", kv.KeyBytesMax-2, n+i), 1)
		}
		s.do(0, ops...)
	}
	s.do(kvpb.Reason_REASON_TOO_LARGE, leased("k/a", 1))
	s.do(0, put("k/a", "1"))
	s.do(kvpb.Reason_REASON_TOO_LARGE, &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: spacePrefixKey})
	if s.do(0, aboutLease(kvpb.OpKind_OP_REVOKE, 1)); s.status().Keys != 1 {
		t.Fatalf("after the revocation: %v", s.status())
	}
}

func TestKeyspaceFormatsArePinned(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	s.do(0, grant(-5, 2000))
	s.do(0, leased("k/a", -5), put("k/b", "1"), put("k/c", "1"))
	s.do(0, del("k/b"), &kvpb.Op{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte("k/c"), TtlMs: 9000})
	key := stateKey(testShard)
	pinned.Bytes(t, "state", stateFormatKeyspace, append(key, sealedState(nil, key, s.r.current.Load())...))
	pinned.Bytes(t, "image", stateFormatKeyspace, s.image())
}

// lockFor has an attempt lock a key or a range for reading, as a fence does.
func (s *spaced) lockFor(attempt uint64, key, end string) {
	s.t.Helper()
	at := attemptOf(attempt, &kvpb.LockedKey{Key: []byte(key), EndKey: []byte(end)})
	s.want(s.send(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_LOCK, Attempt: at}), kvpb.Status_STATUS_OK)
}

func TestLocksHoldUpOnlyTheLeasesOfTheirKeys(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	for id, key := range []string{"k/a", "k/m", "k/y", "k/z"} {
		s.do(0, grant(int64(id+1), 2000))
		s.do(0, leased(key, int64(id+1)))
	}
	s.lockFor(1, "k/", "k/b")
	s.lockFor(2, "k/m", "")
	for _, kind := range []kvpb.OpKind{kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE} {
		s.format = kv.EntryFormat3 // as older releases apply it
		s.want(s.send(write(then(aboutLease(kind, 4)))), kvpb.Status_STATUS_LOCKED)
		s.format = kv.EntryFormat4
		s.do(0, aboutLease(kind, 4))
	}
	s.do(0, aboutLease(kvpb.OpKind_OP_RENEW, 1))
	s.pass(2 * time.Second)
	for _, want := range []kvpb.Status{kvpb.Status_STATUS_OK, kvpb.Status_STATUS_LOCKED} {
		c, _ := s.r.RevokeCommand(s.l.nowMs, 0)
		s.want(s.send(c), want)
	}
	if s.item("k/a") == nil || s.item("k/m") == nil || s.status().Leases != 2 {
		t.Fatalf("got %v, want the two leases whose keys are locked", s.status())
	}
}

// Leases of both entry formats expire, also one that is granted after a search has found none due.
func TestLeasesExpireAcrossFormats(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	expire := func(after time.Duration, left int64) {
		t.Helper()
		s.pass(after)
		if c, due := s.r.RevokeCommand(s.l.nowMs, 0); due {
			s.send(c)
		}
		if s.status().Leases != left {
			t.Fatalf("got %v, want %d leases", s.status(), left)
		}
	}
	s.do(0, grant(1, 10_000))
	s.do(0, grant(2, 10_000))
	expire(time.Second, 2)
	s.format = kv.EntryFormat4
	s.do(0, aboutLease(kvpb.OpKind_OP_RENEW, 2))
	s.do(0, grant(3, 2000))
	expire(time.Second, 3)
	expire(time.Second, 2)
	expire(7*time.Second, 1)
	expire(time.Second, 0)
	if err := s.r.inView(func(v view) error {
		return eachRow(sameView{v.it}, v.state, tableDeadlines, nil, nil, func(key, _ []byte) (bool, error) { return false, fmt.Errorf("the row %q is left", key) })
	}); err != nil {
		t.Error(err)
	}
}

func TestLeasesOfLimitedCallers(t *testing.T) {
	s := newSpaced(t, kvpb.KeyspaceStage_STAGE_OPEN)
	s.format = kv.EntryFormat4
	as := func(prefix string, reason kvpb.Reason, op *kvpb.Op) {
		t.Helper()
		txn := then(op)
		txn.Writable = []*kvpb.KeyRange{{Start: []byte("a"), End: []byte("b")}, {Start: []byte(prefix), End: kv.PrefixEnd([]byte(prefix))}}
		if res := s.txn(txn); res.Reason != reason {
			t.Fatalf("%s, %v: got %v, want %v", prefix, op, res, reason)
		}
	}
	const forbidden = kvpb.Reason_REASON_LEASE_FORBIDDEN
	as("k/m/", 0, grant(-1, 2000))
	as("k/m/", 0, leased("k/m/1", -1))
	for _, other := range []string{"k/a/", "k/z/"} {
		as(other, forbidden, leased(other+"1", -1))
		as(other, forbidden, aboutLease(kvpb.OpKind_OP_RENEW, -1))
		as(other, forbidden, aboutLease(kvpb.OpKind_OP_REVOKE, -1))
	}
	pinned.Bytes(t, "limited-lease", kv.EntryFormat4, s.image())
	as("k/m/", 0, aboutLease(kvpb.OpKind_OP_RENEW, -1))
	as("k/m/", 0, aboutLease(kvpb.OpKind_OP_REVOKE, -1))

	// Anyone may attach keys to the lease of a writer of the whole keyspace, but not delete its others.
	as("k/", 0, grant(2, 2000))
	as("k/", 0, leased("k/secret", 2))
	as("k/m/", 0, leased("k/m/1", 2))
	as("k/m/", forbidden, aboutLease(kvpb.OpKind_OP_REVOKE, 2))
	as("k/", 0, aboutLease(kvpb.OpKind_OP_REVOKE, 2))
}

func TestOperationsReadWhatIsSmall(t *testing.T) {
	s := newPlain(t)
	s.rules(&kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: kv.QuotaBytesDefault})
	s.do(0, put("k/a", "1"), put("k/b", "2"), put("k/c", "3"), put("k/large", strings.Repeat("v", readBytesMax)))
	s.do(0, del("k/c"))
	reading := func(key, end string) *kvpb.Op {
		return &kvpb.Op{Kind: kvpb.OpKind_OP_READABLE, Key: []byte(key), EndKey: []byte(end), Read: true}
	}
	replace := put("k/a", "4")
	replace.Read = true
	res := s.do(0, replace, del("k/b"), put("k/c", "5"), reading("k/", "k/d"), reading("k/b", ""), reading("k/", "k0"))
	var got []string
	for _, op := range res.Ops {
		text := fmt.Sprint(op.Read != nil)
		for _, item := range op.Read.GetItems() {
			text += fmt.Sprintf(" %s=%s@%d", item.Key, item.Value, item.Revision)
		}
		got = append(got, text)
	}
	if want := []string{"true k/a=1@2", "false", "false", "true k/a=4@4 k/c=5@4", "true", "false"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
