package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// watcher is the client of a stream. It notes the revisions of each watch's events.
type watcher struct {
	t         testing.TB
	stream    pb.Watch_WatchClient
	revisions map[int64][]int64
}

func (r *rig) watches(ctx context.Context) *watcher {
	stream, err := pb.NewWatchClient(r.conn).Watch(ctx)
	must(r.t, err)
	return &watcher{r.t, stream, map[int64][]int64{}}
}

// next returns the next response without events.
func (w *watcher) next() *pb.WatchResponse {
	w.t.Helper()
	for {
		resp, err := w.stream.Recv()
		if must(w.t, err); len(resp.Events) == 0 {
			return resp
		}
		for _, e := range resp.Events {
			w.revisions[resp.WatchId] = append(w.revisions[resp.WatchId], e.Kv.ModRevision)
		}
	}
}

func (w *watcher) create(r *pb.WatchCreateRequest) int64 {
	w.t.Helper()
	must(w.t, w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
	resp := w.next()
	if !resp.Created || resp.Canceled {
		w.t.Fatalf("create %v: %v", r, resp)
	}
	return resp.WatchId
}

// progress returns the revision through which the stream has had all events.
func (w *watcher) progress() int64 {
	w.t.Helper()
	must(w.t, w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
	resp := w.next()
	if resp.WatchId != noWatch {
		w.t.Fatalf("got %v, want progress", resp)
	}
	return resp.Header.Revision
}

// Watches begin in the history, in what the feed has, and in the present, and their client reads late.
func TestWatchesGetEachChangeOnce(t *testing.T) {
	t.Parallel()
	r, rng := newRig(t, gateway.Options{}), rand.New(rand.NewPCG(1, 2))
	key := func() string { return "abc"[rng.IntN(3):][:1] + "xyz"[:rng.IntN(4)] }
	written := []string{1: ""} // by revision
	write := func(n int) {
		for range n {
			written = append(written, key())
			r.put(written[len(written)-1], strings.Repeat("v", rng.IntN(2)*rng.IntN(2)*100_000))
		}
	}
	write(40)
	w, wanted := r.watches(r.ctx), map[int64]*pb.WatchCreateRequest{}
	for i := range 30 {
		req := &pb.WatchCreateRequest{Key: []byte(key()), StartRevision: 1 + rng.Int64N(int64(len(written))), PrevKv: i%8 == 0}
		if end := key() + "z"; i%4 == 0 && end > string(req.Key) {
			req.RangeEnd = []byte(end)
		}
		wanted[w.create(req)] = req
		write(rng.IntN(3))
	}
	write(250) // more than the feed keeps
	if got := w.progress(); got != int64(len(written)-1) {
		t.Errorf("progress at revision %d of %d", got, len(written)-1)
	}
	for id, req := range wanted {
		var want []int64
		for revision := req.StartRevision; revision < int64(len(written)); revision++ {
			if k := written[revision]; k == string(req.Key) || k > string(req.Key) && k < string(req.RangeEnd) {
				want = append(want, revision)
			}
		}
		if !slices.Equal(w.revisions[id], want) {
			t.Errorf("%v: got %v, want %v", req, w.revisions[id], want)
		}
	}
}

func TestResumedWatchesShareReadsOfTheHistory(t *testing.T) {
	t.Parallel()
	const watches = 500
	r := newRig(t, gateway.Options{})
	r.put("k/7", "v")
	w := r.watches(r.ctx)
	for i := range watches {
		create := &pb.WatchCreateRequest{Key: fmt.Append(nil, "k/", i), StartRevision: 1}
		must(t, w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	}
	for range watches {
		w.next()
	}
	if w.progress(); len(w.revisions) != 1 || len(w.revisions[7]) != 1 || r.tails.Load() > watches/2 {
		t.Errorf("events %v after %d reads", w.revisions, r.tails.Load())
	}
}

func TestWatchEndsAtACompaction(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.put("k", "1")
	revision := r.put("k", "2")
	must(t, second(r.kv.Compact(r.ctx, &pb.CompactionRequest{Revision: revision})))
	w := r.watches(r.ctx)
	w.create(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision - 1})
	if end := w.next(); !end.Canceled || end.CompactRevision != revision {
		t.Errorf("below the compacted revision: %v", end)
	}
	id := w.create(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision})
	if w.progress(); !slices.Equal(w.revisions[id], []int64{revision}) {
		t.Errorf("at the compacted revision: %v", w.revisions)
	}
}

func TestWatchEndsAtARevisionWhoseChangesWereCollected(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.put("k", "1")
	revision := r.put("k", "2")
	args := &kvpb.SweepArgs{RetainFromVersion: uint64(r.leader.Applied().LastVersion), PassNewest: true}
	for range 2 { // the horizon stays below a sweep's own version
		r.propose(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: args})
	}
	r.catchUp()
	w := r.watches(r.ctx)
	w.create(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision})
	if end := w.next(); !end.Canceled || end.CompactRevision != revision+1 {
		t.Errorf("at that revision: %v", end)
	}
	id := w.create(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision + 1})
	r.put("k", "3")
	w.progress()
	if !slices.Equal(w.revisions[id], []int64{revision + 1}) {
		t.Errorf("after it: %v", w.revisions)
	}
	got, err := r.kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("k"), Revision: revision})
	if err != nil || string(got.Kvs[0].Value) != "2" {
		t.Errorf("its state: %v, %v", got, err)
	}
}

func TestWatchesOutlastAnOutage(t *testing.T) {
	t.Parallel()
	access, texts := newTokens("k/")
	r := newRig(t, gateway.Options{Access: access})
	r.ctx = metadata.AppendToOutgoingContext(r.ctx, rpctypes.TokenFieldNameGRPC, texts[0])
	first, key := r.put("k", "1"), []byte("k")
	old, needy := r.watches(r.ctx), r.watches(metadata.AppendToOutgoingContext(r.ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	old.create(&pb.WatchCreateRequest{Key: key})
	needy.create(&pb.WatchCreateRequest{Key: key})
	access.stale.Store(true)
	r.loseMajority()
	if _, err := needy.stream.Recv(); !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		t.Errorf("a watch that requires a leader: %v", err)
	}
	must(t, second(pb.NewAuthClient(r.conn).Authenticate(r.ctx, &pb.AuthenticateRequest{Password: texts[0]})))
	old.create(&pb.WatchCreateRequest{Key: key})
	resumed := r.watches(r.ctx)
	resumed.create(&pb.WatchCreateRequest{Key: key, StartRevision: first})
	resumed.create(&pb.WatchCreateRequest{Key: key})
	if len(resumed.revisions) > 0 {
		t.Errorf("events for a token that may have been revoked: %v", resumed.revisions)
	}
	r.down.Store(false)
	access.stale.Store(false)
	r.await("the leader is found", r.server.leader.calls.holds)
	r.put("k", "2")
	old.progress()
	resumed.progress()
	if got, want := fmt.Sprint(old.revisions, resumed.revisions), "map[0:[3] 1:[3]] map[0:[2 3] 1:[3]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestWatchIndexFindsExactlyTheWatchesOfAKey(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	key := func() (k []byte) {
		for range 1 + rng.IntN(3) {
			k = append(k, "\x00a\xff"[rng.IntN(3)])
		}
		return k
	}
	var index watchIndex
	var all []*watch
	for range 1000 {
		k := key()
		n := &watch{span: []kv.Span{kv.KeySpan(k), {Start: k, End: key()}, {Start: k, End: kv.PrefixEnd(k)}}[rng.IntN(3)]}
		index.add(n)
		if all = append(all, n); len(all) > 20 {
			index.remove(all[0])
			all = all[1:]
		}
		k = key()
		got := slices.Collect(index.of(k))
		want := slices.DeleteFunc(slices.Clone(all), func(n *watch) bool { return !n.span.Contains(k) })
		if len(got) != len(want) || slices.ContainsFunc(want, func(n *watch) bool { return !slices.Contains(got, n) }) {
			t.Fatalf("%q has %d watches, want %d", k, len(got), len(want))
		}
	}
}

func TestStreamsRestByTheWatchesOfAChange(t *testing.T) {
	t.Parallel()
	f, in := &feed{}, &inbox{wake: make(chan struct{}, 1)}
	for key, watches := range map[string]int{"one": 1, "some": 30, "many": 5000} {
		for range watches {
			f.add(&watch{inbox: in, span: kv.KeySpan([]byte(key)), next: 1})
		}
	}
	for i, c := range []struct {
		key  string
		want time.Duration
	}{{"one", 0}, {"some", 30 * restPerWatch}, {"some", 30 * restPerWatch}, {"many", restMax}, {"none", 0}} {
		f.publish([]*kvpb.Change{{Item: &kvpb.Item{Key: []byte(c.key), Revision: int64(i + 1)}}})
		if got := f.rest(); got != c.want {
			t.Errorf("after change %d, of %q: a rest of %s, want %s", i, c.key, got, c.want)
		}
	}
}
