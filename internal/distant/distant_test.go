package distant

import (
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestOnlyOtherZonesAreDelayed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_, _ = io.Copy(c, c)
			c.Close()
		}
	}()
	const roundTrip = 50 * time.Millisecond
	address, path := l.Addr().String(), filepath.Join(t.TempDir(), "layout")
	if _, err := Dialer(path, "eu")(t.Context(), address); err == nil {
		t.Fatal("dialled without a layout")
	}
	data, _ := json.Marshal(Layout{roundTrip, map[string]string{address: "us"}})
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, zone := range []string{"eu", "us"} {
		c, err := Dialer(path, zone)(t.Context(), address)
		if err != nil {
			t.Fatal(err)
		}
		began, sent := time.Now(), strings.Repeat("0123456789", 30_000)
		go func() {
			_, _ = io.WriteString(c, sent)
			_ = c.(halfCloser).CloseWrite()
		}()
		got, err := io.ReadAll(c)
		c.Close()
		if err != nil || string(got) != sent {
			t.Errorf("from %s: %d of %d bytes returned: %v", zone, len(got), len(sent), err)
		}
		if _, direct := c.(*net.TCPConn); direct != (zone == "us") || !direct && time.Since(began) < roundTrip {
			t.Errorf("from %s: direct is %t, and the echo took %s", zone, direct, time.Since(began))
		}
	}
}
