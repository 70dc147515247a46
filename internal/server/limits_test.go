package server

import (
	"math"
	"slices"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestLimitsOfClients(t *testing.T) {
	for _, c := range []struct {
		name                         string
		clients                      Clients
		connections, each, data, put int64
	}{
		{"as they are", Clients{}, 0, 0, 0, 0},
		{"few", Clients{Connections: 100}, 100, 50, 0, 0},
		{"behind a proxy", Clients{BehindProxy: true}, 0, kv.ConnectionsMax, kv.RequestsInFlightMax, kv.BodyBytesInFlightMax},
		{"many behind a proxy", Clients{Connections: 10_000, BehindProxy: true}, 10_000, 10_000, kv.RequestsInFlightMax, kv.BodyBytesInFlightMax},
	} {
		l := c.clients.limits(math.MaxInt64)
		if int64(l.Connections) != c.connections || int64(l.ConnectionsPerClient) != c.each || int64(l.DataPerClient) != c.data || l.BodyBytesPerClient != c.put {
			t.Errorf("%s: %+v", c.name, l)
		}
		if free := l.LargeBytesPerClient < 0; free != c.clients.BehindProxy {
			t.Errorf("%s: %d large bytes a second", c.name, l.LargeBytesPerClient)
		}
	}
	for n, ok := range map[int]bool{0: true, 16: true, 15: false, -1: false} {
		if err := (Clients{Connections: n}).validate(); (err == nil) != ok {
			t.Errorf("%d connections: %v", n, err)
		}
	}
}

func TestAllowedHosts(t *testing.T) {
	c := Config{HTTP: Address{Advertise: "db1.example:7001"}, Clients: Clients{AllowHosts: []string{"db.example"}}, Security: Security{Web: WebTLS{Hosts: []string{"db"}}}}
	if got := c.hosts(); !slices.Equal(got, []string{"db.example", "db", "db1.example"}) {
		t.Errorf("%q", got)
	}
	for host, ok := range map[string]bool{"db.example": true, "db": true, "": false, "http://db": false, "db:7001": false, "*.example": false, "[::1]": false} {
		if err := (Clients{AllowHosts: []string{host}}).validate(); (err == nil) != ok {
			t.Errorf("--allow-host %q: %v", host, err)
		}
	}
}

func TestAllowedOrigins(t *testing.T) {
	for text, want := range map[string]string{
		"https://App.Example/": "https://app.example", "https://a.example:443": "https://a.example", "http://a.example:443": "http://a.example:443",
		"http://[::1]:5173": "http://[::1]:5173", "*": "", "null": "", "": "", "https://*.example": "", "a.example": "", "https://a.example/app": "",
		"https://me@a.example": "", "ftp://a.example": "", "http://a.example:70000": "",
	} {
		c := Clients{AllowOrigins: []string{text}}
		if err := c.validate(); (err == nil) != (want != "") || c.origins()[0] != want {
			t.Errorf("--allow-origin %q: %q, %v", text, c.origins(), err)
		}
	}
}

func TestResponsesFitASmallMemoryLimit(t *testing.T) {
	for memory, want := range map[int64][3]int64{math.MaxInt64: {128, 32, 512}, 512 << 20: {64, 32, 128}, 64 << 20: {32, 16, 32}} {
		l := Clients{}.limits(memory)
		if got := [3]int64{l.AnswerBytesInFlight >> 20, l.AnswerBytesPerClient >> 20, l.RangeBytes >> 20}; got != want {
			t.Errorf("with a limit of %d bytes: %v MiB, want %v", memory, got, want)
		}
	}
}
