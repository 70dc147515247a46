package gateway

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// outage is a data plane in which the key "lost" is unavailable until over is closed.
type outage struct {
	Data
	over chan struct{}
}

func (o *outage) shardOf(key []byte) kv.ShardID {
	if string(key) == "lost" {
		return 2
	}
	return 3
}

func (o *outage) await(ctx context.Context, key []byte) {
	if o.shardOf(key) == 2 {
		v, _ := admission.Begin(ctx, admission.Step{Shard: 2, Failing: true})
		<-o.over
		v.End(true)
	}
}

func (o *outage) Get(ctx context.Context, key []byte, opts kv.ReadOptions) (kv.Reading, error) {
	o.await(ctx, key)
	return o.Data.Get(ctx, key, opts)
}

func (o *outage) Scan(ctx context.Context, req kv.ScanRequest) (kv.Page, error) {
	o.await(ctx, req.Start)
	return o.Data.Scan(ctx, req)
}

func (o *outage) Txn(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error) {
	o.await(ctx, txn.Then[0].Key)
	return o.Data.Txn(ctx, txn, id)
}

func (o *outage) Batch(ctx context.Context, txns []*kvpb.Txn, id *kvpb.RequestID) []kv.BatchResult {
	o.await(ctx, txns[0].Then[0].Key)
	return o.Data.Batch(ctx, txns, id)
}

var kindsOfRequests = map[string]func(r *Request, key string) error{
	"put":   func(r *Request, key string) error { return errOf(r.Txn(put(key), Write{})) },
	"etcd":  func(r *Request, key string) error { return errOf(r.Txn(put(key), Write{})) },
	"batch": func(r *Request, key string) error { return errOf(r.Batch([]*kvpb.Txn{put(key)}, Write{})) },
	"scan": func(r *Request, key string) error {
		return errOf(r.Scan(kv.ScanRequest{Start: []byte(key)}, 8<<20))
	},
	"stream": func(r *Request, key string) error {
		if err := r.OpenStream(); err != nil {
			return err
		}
		return errOf(r.StreamPage(kv.ScanRequest{Start: []byte(key)}, true))
	},
	"download": func(r *Request, key string) error {
		r.g.large.note([]byte(key), kv.ValueBytesMax)
		return errOf(r.Read([]byte(key), Read{}))
	},
	"upload": func(r *Request, key string) error {
		r.About([]byte(key))
		err := r.HoldBody(Body{Size: kv.ValueBytesMax, Whole: kv.ValueBytesMax, Declared: true})
		return errors.Join(err, errOf(r.Txn(put(key), Write{})))
	},
}

// serve runs one of kindsOfRequests as an edge would.
func (g *rig) serve(p *Place, kind, key string) error {
	info := Info{Need: NeedKeys, Place: p}
	if kind == "etcd" {
		turn, err := g.AwaitTurn(g.t.Context(), Caller{Place: p, Keyspace: key})
		if err != nil {
			return err
		}
		defer turn.End(true)
		info.HasTurn, info.Turn, info.Patient = true, &turn, true
	}
	r, err := g.begin(info, g.root)
	defer r.End("", "")
	if err != nil {
		return err
	}
	return kindsOfRequests[kind](r, key)
}

func TestRequestsForALostShardLeaveAllBudgetsToOthers(t *testing.T) {
	for waiting := range kindsOfRequests {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, Limits{DataInFlight: 16})
			data := &outage{g.data, make(chan struct{})}
			g.opts.Data, g.opts.ShardOf, g.opts.Queue, g.opts.Count = data, data.shardOf, admission.New(nil), nil
			defer g.opts.Queue.Close()
			conn, _ := net.Pipe()
			g.Admit(conn)
			var clients sync.WaitGroup
			for range 100 {
				clients.Go(func() { _ = g.serve(g.PlaceOf(conn), waiting, "lost") })
				synctest.Wait()
			}
			if s := g.opts.Queue.Status(); s.Running != 0 || s.Parked == 0 {
				t.Errorf("%s: %+v", waiting, s)
			}
			for kind := range kindsOfRequests {
				began := time.Now()
				if err := g.serve(g.PlaceOf(conn), kind, "well"); err != nil || time.Since(began) > 0 {
					t.Errorf("%s beside %s: after %s: %v", kind, waiting, time.Since(began), err)
				}
			}
			close(data.over)
			clients.Wait()
			g.Leave(conn)
			if f := g.Figures(); f != (Figures{}) || g.parked.Used() != 0 {
				t.Errorf("%s has left behind: %+v", waiting, f)
			}
		})
	}
}

// An upload that queued again would hold memory for which the admitted ones wait.
func TestUploadThatHasWaitedForItsShardDoesNotQueueAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, Limits{})
		q := admission.New(nil)
		defer q.Close()
		g.opts.Queue, g.opts.ShardOf = q, func([]byte) kv.ShardID { return 2 }
		others, _ := admission.Begin(&admission.Call{Context: t.Context(), Queue: q, Bytes: 1 << 30}, admission.Step{Shard: 2, Failing: true})
		var upload sync.WaitGroup
		upload.Go(func() {
			if err := g.serve(nil, "upload", "k"); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		q.TryEnter(admission.Request{Cost: 1 << 30})
		others.End(true)
		upload.Wait()
		if s := q.Status(); s.Waited != 0 {
			t.Errorf("%+v", s)
		}
	})
}

func TestUploadsForAWaitingShardLeaveRoomWhileTheyAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, Limits{})
		q := admission.New(nil)
		defer q.Close()
		g.opts.Queue, g.opts.ShardOf = q, new(outage).shardOf
		others, _ := admission.Begin(&admission.Call{Context: t.Context(), Queue: q, Bytes: 16 << 20}, admission.Step{Shard: 2, Failing: true})
		var uploads sync.WaitGroup
		for range 50 {
			r := g.keys(g.root)
			uploads.Go(func() {
				defer r.End("", "")
				r.About([]byte("lost"))
				_ = r.HoldBody(Body{Size: kv.ValueBytesMax, Whole: kv.ValueBytesMax, Declared: true})
				time.Sleep(time.Minute)
			})
			time.Sleep(100 * time.Millisecond)
		}
		if free := g.bodies.Free(); free != g.bodies.Size()/4 {
			t.Errorf("%d bytes are free", free)
		}
		others.End(true)
		uploads.Wait()
	})
}
