package gateway

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/memdata"
)

// reader is the connection of a client that takes a write after a pause.
type reader struct {
	net.Conn
	address byte
	pause   time.Duration // 0 = it never reads
	closed  chan struct{}
	once    sync.Once
}

func (c *reader) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.address)} }

func (c *reader) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

func (c *reader) Write(b []byte) (int, error) {
	select {
	case <-time.After(cmp.Or(c.pause, 24*time.Hour)):
		return len(b), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

// readers is a gateway on virtual time with 8 MiB for responses, and 2 MiB for each address.
type readers struct {
	*Gateway
	t       *testing.T
	data    *memdata.Store
	conns   []*reader
	running sync.WaitGroup
	dropped atomic.Int64 // requests whose connection was closed
}

const largeValue = 1 << 20

func withReaders(t *testing.T, limits Limits, test func(*readers)) {
	synctest.Test(t, func(t *testing.T) {
		limits.AnswerBytesInFlight, limits.AnswerBytesPerClient, limits.LargeBytesPerClient = 8<<20, 2<<20, -1
		g := &readers{t: t, data: memdata.New(1, 7)}
		g.Gateway = New(Options{Data: g.data, Limits: limits})
		g.put("k")
		test(g)
		for _, c := range g.conns {
			c.Close()
		}
		g.running.Wait()
		if f := g.Figures(); f.AnswerBytes != 0 || g.further.Used() != 0 || g.outboxes.waiting.Len()+len(g.outboxes.shared) != 0 {
			t.Errorf("something is still held: %+v", f)
		}
	})
}

func (g *readers) put(key string) {
	txn := put(key)
	txn.Then[0].Value = make([]byte, largeValue)
	if _, err := g.data.Txn(g.t.Context(), txn, nil); err != nil {
		g.t.Fatal(err)
	}
}

// start serves a request of a new client in the background, and returns its result.
func (g *readers) start(address byte, pause time.Duration, serve func(*Request, *reader) error) <-chan error {
	c, result := &reader{address: address, pause: pause, closed: make(chan struct{})}, make(chan error, 1)
	g.conns = append(g.conns, c)
	g.Admit(c)
	ctx, cancel := context.WithCancel(g.t.Context())
	g.running.Go(func() { <-c.closed; cancel() })
	g.running.Go(func() {
		r := &Request{}
		g.Begin(ctx, r, Info{Need: NeedKeys, Place: g.PlaceOf(c), Started: time.Now()})
		r.Start(0)
		err := r.Admit("", nil)
		if err == nil {
			err = serve(r, c)
		}
		if errors.Is(err, net.ErrClosed) {
			g.dropped.Add(1)
		}
		r.End("", "")
		result <- err
	})
	synctest.Wait()
	return result
}

// servedWithin requires that a client that reads well is served in time.
func (g *readers) servedWithin(limit time.Duration, serve func(*Request, *reader) error) {
	g.t.Helper()
	began := time.Now()
	if err := <-g.start(255, time.Microsecond, serve); err != nil || time.Since(began) > limit {
		g.t.Errorf("the healthy client got %v after %s", err, time.Since(began))
	}
}

func download(r *Request, c *reader) error {
	reading, err := r.Read([]byte("k"), Read{})
	if err == nil {
		_, err = r.Send(c, reading.Item.Value, nil, nil)
	}
	return err
}

func export(r *Request, c *reader) error {
	if err := r.OpenStream(); err != nil {
		return err
	}
	page, err := r.StreamPage(kv.ScanRequest{Limit: 1}, true)
	if err == nil {
		_, err = r.Send(c, page.Items[0].Value, nil, nil)
	}
	return err
}

func query(r *Request, c *reader) error {
	readings, err := r.MultiGet([][]byte{[]byte("k")}, kv.ReadOptions{})
	if err == nil {
		_, err = r.Send(c, readings[0].Item.Value, nil, nil)
	}
	return err
}

// watchOnce follows a key until it has sent one change.
func watchOnce(key string) func(*Request, *reader) error {
	return func(r *Request, c *reader) error {
		for got, err := range r.Watch(kv.WatchRequest{Spans: []kv.Span{kv.KeySpan([]byte(key))}}) {
			for _, change := range got.Changes {
				for piece := range slices.Chunk(change.Item.Value, PieceBytes) {
					if _, err := r.Send(c, piece, nil, nil); err != nil {
						return err
					}
				}
			}
			if err != nil || len(got.Changes) > 0 {
				return err
			}
		}
		return nil
	}
}

func TestStalledReadersGiveWay(t *testing.T) {
	kinds := map[string]func(*Request, *reader) error{"download": download, "export": export, "query": query}
	for stalledKind, stalled := range kinds {
		for kind, healthy := range kinds {
			t.Run(stalledKind+" before "+kind, func(t *testing.T) {
				withReaders(t, Limits{}, func(g *readers) {
					for address := range byte(8) {
						g.start(address, 0, stalled)
					}
					if time.Sleep(5 * stallTime); g.dropped.Load() > 1 { // the last export finds no room
						g.t.Errorf("%d clients were disconnected without need", g.dropped.Load())
					}
					g.servedWithin(stallTime/2, healthy)
					if n := g.dropped.Load(); n < 1 || n > 3 {
						g.t.Errorf("%d clients were disconnected", n)
					}
				})
			})
		}
	}
}

func TestStalledReadersGiveUpTheirSlots(t *testing.T) {
	for _, limits := range []Limits{{DataInFlight: 2}, {StreamsInFlight: 2}} {
		withReaders(t, limits, func(g *readers) {
			first, second := g.start(1, 0, export), g.start(2, 0, export)
			time.Sleep(2 * stallTime)
			if g.servedWithin(stallTime/2, export); len(first) != 1 || len(second) != 0 {
				t.Errorf("%+v: want only the first client disconnected", limits)
			}
		})
	}
}

// Clients that read slowly but steadily are not disconnected, and a few addresses cannot fill the budget.
func TestSlowReadersLeaveRoom(t *testing.T) {
	withReaders(t, Limits{}, func(g *readers) {
		var results []<-chan error
		for i := range byte(12) {
			results = append(results, g.start(i%3, stallTime*9/10, download))
		}
		g.servedWithin(time.Millisecond, download)
		for _, result := range results {
			if err := <-result; err != nil {
				t.Error(err)
			}
		}
	})
	withReaders(t, Limits{}, func(g *readers) {
		g.further = limit.NewBudget(2<<20, &g.answers)
		for i := range byte(20) {
			g.start(i%5, stallTime*9/10, download)
		}
		g.servedWithin(time.Millisecond, download)
	})
}

func TestWatchesShareTheirChanges(t *testing.T) {
	withReaders(t, Limits{}, func(g *readers) {
		for i := range byte(200) {
			g.start(255-i%50, 0, watchOnce("k"))
		}
		time.AfterFunc(time.Millisecond, func() { g.put("k") })
		g.servedWithin(stallTime/2, watchOnce("k"))
		if held := g.Figures().AnswerBytes; held < largeValue || held > largeValue+100 || g.dropped.Load() > 0 {
			t.Errorf("%d bytes are held, and %d clients were disconnected", held, g.dropped.Load())
		}
	})
}

// A watch that has waited for room gets the changes that it has dropped meanwhile.
func TestWatchWaitsForRoom(t *testing.T) {
	withReaders(t, Limits{}, func(g *readers) {
		for address := range byte(7) {
			g.start(address, 0, watchOnce(string('a'+address)))
			g.put(string('a' + address))
		}
		time.AfterFunc(stallTime/2, func() { g.put("z") })
		if g.servedWithin(2*stallTime, watchOnce("z")); g.dropped.Load() != 1 {
			t.Errorf("%d clients were disconnected", g.dropped.Load())
		}
	})
}
