package socket

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair returns both ends of a connection with small buffers.
func pair(t *testing.T) (a, b *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer l.Close()
	a, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	must(t, err)
	b, err = l.AcceptTCP()
	must(t, err)
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	must(t, a.SetWriteBuffer(32<<10))
	return a, b
}

func TestBytesArriveInOrderAndThenTheEnd(t *testing.T) {
	a, b := pair(t)
	sent, rng := make([]byte, 4<<20), rand.New(rand.NewPCG(1, 2))
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	written := make(chan error, 1)
	go func() {
		var err error
		for w, rest := Direct(a), sent; len(rest) > 0 && err == nil; {
			size := min(len(rest), rng.IntN(100<<10))
			_, err = w.Write(rest[:size])
			rest = rest[size:]
		}
		written <- errors.Join(err, a.CloseWrite())
	}()
	got, err := io.ReadAll(Direct(b))
	if must(t, errors.Join(err, <-written)); !bytes.Equal(got, sent) {
		t.Errorf("the %d bytes that arrived differ from the %d that were sent", len(got), len(sent))
	}
}

func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	a, b := pair(t)
	c, buf := Direct(a), make([]byte, 10_000)
	check := func(op string, err, want error) {
		t.Helper()
		if failed, ok := errors.AsType[*net.OpError](err); !ok || failed.Op != op || !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", op, err, want)
		}
	}
	must(t, c.SetDeadline(time.Now().Add(20*time.Millisecond)))
	var err error
	for err == nil {
		_, err = c.Write(buf)
	}
	check("write", err, os.ErrDeadlineExceeded)
	_, err = c.Read(buf)
	check("read", err, os.ErrDeadlineExceeded)

	must(t, errors.Join(c.SetDeadline(time.Time{}), b.SetLinger(0), b.Close()))
	_, err = c.Read(buf)
	check("read", err, syscall.ECONNRESET)
	_, err = c.Write(buf)
	check("write", err, syscall.EPIPE)
	must(t, c.Close())
	_, err = c.Read(buf)
	check("read", err, net.ErrClosed)
}
