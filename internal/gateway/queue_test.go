package gateway

import (
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/socket"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// saturated runs a test on virtual time, with a gateway whose queue admits nothing for two seconds.
func saturated(t *testing.T, limits Limits, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, limits)
		g.opts.Queue, g.opts.Count = admission.New(nil), nil
		defer g.opts.Queue.Close()
		g.opts.Queue.TryEnter(admission.Request{Cost: 1 << 30})
		test(t, g)
	})
}

func TestEveryWayToKeysWaitsInTheQueue(t *testing.T) {
	key, span := []byte("k"), kv.KeySpan([]byte("k"))
	scan := kv.ScanRequest{Start: span.Start, End: span.End}
	for name, call := range map[string]func(*Request) error{
		"get":          func(r *Request) error { return errOf(r.Get(key, kv.ReadOptions{})) },
		"multiget":     func(r *Request) error { return errOf(r.MultiGet([][]byte{key}, kv.ReadOptions{})) },
		"cut":          func(r *Request) error { return errOf(r.Cut(span)) },
		"scan":         func(r *Request) error { return errOf(r.Scan(scan, 1000)) },
		"stream":       func(r *Request) error { return errOf(r.StreamPage(scan, true)) },
		"txn":          func(r *Request) error { return errOf(r.Txn(put("k"), Write{})) },
		"waiting txn":  func(r *Request) error { return errOf(r.Txn(put("k"), Write{Wait: time.Minute})) },
		"batch":        func(r *Request) error { return errOf(r.Batch([]*kvpb.Txn{put("k")}, Write{})) },
		"delete range": func(r *Request) error { return errOf(r.DeleteRange(span, Write{})) },
		"watch": func(r *Request) error {
			return errOf(r.NextChanges(kv.WatchRequest{Spans: []kv.Span{span}}, Filter{}, time.Minute))
		},
		"keyspace": func(r *Request) error {
			_, _, err := r.ReadKeyspace(key, &kvpb.ReadRequest{}, kv.ReadOptions{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			saturated(t, Limits{}, func(t *testing.T, g *rig) {
				r := g.keys(g.root)
				err := call(r)
				r.End(kv.CodeOf(err), kv.OutcomeOf(err))
				if kv.CodeOf(err) != kv.CodeOverloaded || kv.OutcomeOf(err) != kv.OutcomeNotApplied {
					t.Errorf("got %v", err)
				}
				if got, _ := g.data.Get(t.Context(), key, kv.ReadOptions{}); got.Item != nil {
					t.Error("it was applied")
				}
				if f := g.Figures(); f != (Figures{}) {
					t.Errorf("left behind: %+v", f)
				}
			})
		})
	}
}

func TestSomeRequestsOutlastAnOverload(t *testing.T) {
	touch := &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_TOUCH, Key: []byte("lock"), TtlMs: 1000}}}
	for name, call := range map[string]func(*rig, *Request) error{
		"renewal": func(_ *rig, r *Request) error { return errOf(r.Txn(touch, Write{})) },
		"upload": func(_ *rig, r *Request) error {
			return r.HoldBody(Body{Size: BodyBytesFirst, Whole: kv.ValueBytesMax, Declared: true})
		},
		"etcd": func(g *rig, _ *Request) error {
			turn, err := g.AwaitTurn(g.t.Context(), Caller{Token: g.root})
			turn.End(true)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			saturated(t, Limits{}, func(t *testing.T, g *rig) {
				r, began := g.keys(g.root), time.Now()
				defer r.End("", "")
				if err := call(g, r); err != nil || time.Since(began) <= admission.WaitFirst {
					t.Errorf("after %s: %v", time.Since(began), err)
				}
			})
		})
	}
}

// A flood must not fill the budget in front of the queue, which prefers no sender.
func TestWaitingRequestsAreNotInFlight(t *testing.T) {
	saturated(t, Limits{DataInFlight: 1}, func(t *testing.T, g *rig) {
		for range 3 {
			r := g.keys(g.root)
			go func() {
				_, err := r.Txn(put("k"), Write{})
				r.End(kv.CodeOf(err), kv.OutcomeOf(err))
			}()
			synctest.Wait()
		}
		if f := g.Figures(); f.Data != 0 || f.Queued != 3 {
			t.Errorf("%+v", f)
		}
		time.Sleep(admission.WaitFirst + 1)
	})
}

func TestRequestOfAClientThatHasLeftIsDropped(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports a closed connection that has unread bytes")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := client.Write([]byte("unread")); err != nil || socket.ClosedByPeer(conn.(*net.TCPConn)) {
		t.Fatalf("an open connection counts as closed: %v", err)
	}
	_ = client.Close()
	for !socket.ClosedByPeer(conn.(*net.TCPConn)) {
		time.Sleep(time.Millisecond)
	}
	saturated(t, Limits{}, func(t *testing.T, g *rig) {
		g.Admit(conn)
		time.Sleep(time.Second) // the queue opens before the request would be refused
		r, err := g.begin(Info{Need: NeedKeys, Place: g.PlaceOf(conn)}, g.root)
		if err == nil {
			_, err = r.Txn(put("k"), Write{})
		}
		r.End(kv.CodeOf(err), kv.OutcomeOf(err))
		got, _ := g.data.Get(t.Context(), []byte("k"), kv.ReadOptions{})
		if left := g.opts.Queue.Status().Refused[admission.ReasonLeft]; err == nil || got.Item != nil || left != 1 {
			t.Errorf("error %v, item %v, %d counted", err, got.Item, left)
		}
	})
}

// senders is a data plane that notes who its writes are from.
type senders struct {
	Data
	last admission.Sender
}

func (s *senders) Txn(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID) (kv.Written, error) {
	s.last, _ = admission.SenderOf(ctx)
	return s.Data.Txn(ctx, txn, id)
}

func TestDataPlaneLearnsTheSender(t *testing.T) {
	g := newRig(t, Limits{})
	data := &senders{Data: g.data}
	g.opts.Data, g.opts.Queue, g.opts.KeyspaceOf = data, admission.New(nil), func(key []byte) string { return string(key[:3]) }
	defer g.opts.Queue.Close()
	r := g.keys(g.root)
	want := admission.Sender{Token: r.Token().Name, Keyspace: "app"}
	if _, err := r.Txn(put("app/k"), Write{}); err != nil || data.last != want || want.Token == "" {
		t.Errorf("sender %+v, want %+v: %v", data.last, want, err)
	}
}

func TestFirstRequestSharesTheTurnOfItsHandshake(t *testing.T) {
	saturated(t, Limits{}, func(t *testing.T, g *rig) {
		conn, client := net.Pipe()
		g.Admit(conn)
		defer g.Leave(conn)
		go func() { _ = tls.Client(client, &tls.Config{ServerName: "node"}).Handshake() }()
		// The handshake fails after its wait, for want of a certificate.
		_ = tls.Server(conn, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return nil, g.AwaitHandshake(hello)
		}}).Handshake()
		g.opts.Queue.TryEnter(admission.Request{Cost: 1 << 30})
		for i, want := range []bool{true, false} {
			turn, refusal := g.WaitEarly(t.Context(), &Early{Caller: Caller{Place: g.PlaceOf(conn)}, Op: kv.ClientGet, Key: "k"})
			if turn.End(false); (refusal == nil) != want {
				t.Errorf("request %d: refused: %t", i+1, refusal != nil)
			}
		}
	})
}

func TestRequestCountsWithItsCostOnceItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := admission.New(nil)
		defer q.Close()
		g := New(Options{Queue: q})
		turn, err := g.AwaitTurn(t.Context(), Caller{})
		if err != nil {
			t.Fatal(err)
		}
		for _, cost := range []int{1, admission.CostScan} {
			err := g.Reweigh(t.Context(), &turn, Caller{}, cost)
			if running := q.Status().Running; err != nil || running != cost {
				t.Errorf("a cost of %d counts as %d: %v", cost, running, err)
			}
		}
		turn.End(true)
		if running := q.Status().Running; running != 0 {
			t.Errorf("a cost of %d is left", running)
		}
	})
}
