// Package distant makes nodes on one machine seem far apart, for `quorate dev --delay`. It only
// adds delay: nothing is lost, and there is neither a limit on bandwidth nor TCP's slow start.
package distant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// Layout says which nodes are apart. It is stored as JSON.
type Layout struct {
	RoundTrip time.Duration     `json:"round_trip_ns"` // between any two zones
	Zones     map[string]string `json:"zones"`         // by peer address
}

// Dialer returns a function that opens connections from a node in zone. It reads the layout from
// path each time, because nodes may have been added.
func Dialer(path, zone string) func(ctx context.Context, address string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		var layout Layout
		data, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(data, &layout)
		}
		if err != nil {
			return nil, fmt.Errorf("delays between zones: %w", err)
		}
		var d net.Dialer
		if other, known := layout.Zones[address]; !known || other == zone {
			return d.DialContext(ctx, "tcp", address)
		}
		select { // TCP's handshake
		case <-time.After(layout.RoundTrip):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		far, err := d.DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return delayed(far.(*net.TCPConn), layout.RoundTrip/2)
	}
}

// delayed returns a socket whose traffic to and from far is late by oneWay. It owns far. Its
// goroutines end when both directions have.
func delayed(far *net.TCPConn, oneWay time.Duration) (net.Conn, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, errors.Join(err, far.Close())
	}
	outer, err := connOf(fds[0])
	inner, innerErr := connOf(fds[1])
	if err := errors.Join(err, innerErr); err != nil {
		for _, c := range []net.Conn{outer, inner, far} {
			if c != nil {
				_ = c.Close()
			}
		}
		return nil, err
	}
	go func() {
		var both sync.WaitGroup
		both.Go(func() { carry(far, inner, oneWay) })
		both.Go(func() { carry(inner.(*net.UnixConn), far, oneWay) })
		both.Wait()
		_, _ = far.Close(), inner.Close()
	}()
	return outer, nil
}

func connOf(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "delayed")
	defer f.Close()
	return net.FileConn(f)
}

type halfCloser interface {
	net.Conn
	CloseWrite() error
}

// At most readsMax reads of readBytes are on their way in one direction.
const (
	readBytes = 64 << 10
	readsMax  = 4096
)

// carry copies until from ends or to fails. The end arrives as late as the data.
func carry(to halfCloser, from net.Conn, delay time.Duration) {
	type chunk struct {
		due  time.Time
		data []byte
	}
	line := make(chan chunk, readsMax)
	go func() {
		defer close(line)
		buf := make([]byte, readBytes)
		for {
			n, err := from.Read(buf)
			line <- chunk{time.Now().Add(delay), append([]byte(nil), buf[:n]...)}
			if err != nil {
				return
			}
		}
	}()
	for c := range line {
		time.Sleep(time.Until(c.due))
		if _, err := to.Write(c.data); err != nil {
			_ = from.SetReadDeadline(time.Now())
		}
	}
	_ = to.CloseWrite()
}
