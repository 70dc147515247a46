package peer

import (
	"bufio"
	"math"
	"net"
	"testing"
	"time"
)

// TestWritesBesideTheWriter: frames that are written without the writer arrive whole and in order, also
// when the network takes only a part of them because the other end does not read.
func TestWritesBesideTheWriter(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	here, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	there, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = listener.Close()
	var n Loopback
	mesh := n.TCP(t, 1)
	direct, left := 0, 0
	cork := newCork(here)
	w := mesh.newWire(cork, cork)
	w.start(func() {})
	busy := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.lastFrame = math.MinInt64 / 2 // long ago
		return w.busy
	}
	frames := 0
	send := func() {
		before := busy()
		if err := w.enqueue(frameHeader{kind: kindRequest, method: uint16(MethodReadIndex), id: uint64(frames)}, make([]byte, frames%5000), math.MaxInt); err != nil {
			t.Fatal(err)
		}
		frames++
		if after := busy(); !before && !after {
			direct++
		} else if !before {
			left++
		}
	}
	cork.mu.Lock() // as while a TLS alert waits for the network
	send()         // must not
	cork.mu.Unlock()
	for left = 0; busy(); {
		time.Sleep(time.Millisecond)
	}
	for frames < 5000 {
		send()
	}
	if direct == 0 || left == 0 {
		t.Errorf("%d frames were written without the writer, %d only in part", direct, left)
	}
	_ = there.SetReadDeadline(time.Now().Add(patience))
	in := bufio.NewReader(there)
	for i := range frames {
		h, payload, err := readFrame(in, math.MaxInt32)
		if err != nil || h.id != uint64(i) || len(payload) != i%5000 {
			t.Fatalf("frame %d: id %d, %d bytes, %v", i, h.id, len(payload), err)
		}
	}
	w.fail(errShutdown)
	w.writer.Wait()
	_ = there.Close()
}
