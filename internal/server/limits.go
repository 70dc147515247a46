package server

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// Clients holds an operator's limits and rules for the clients of one node.
type Clients struct {
	Connections int // at most; 0 = kv.ConnectionsMax, or half of the file descriptors
	// BehindProxy is set if all clients connect from the addresses of a few proxies. One
	// address may then use the whole limit.
	BehindProxy bool
	// AllowHosts are host names that clients without tokens may use for this node, in addition
	// to IP addresses, localhost and the advertised names.
	AllowHosts []string
}

// connectionsLeast reserves connections for the cluster's own tools and for scraping metrics.
const connectionsLeast = 16

func (c Clients) validate() error {
	if c.Connections != 0 && c.Connections < connectionsLeast {
		return fmt.Errorf("--connections-max %d: want at least %d, or 0 for the default", c.Connections, connectionsLeast)
	}
	for _, host := range c.AllowHosts {
		if host == "" || strings.ContainsAny(host, ":/*[]@ ") {
			return fmt.Errorf("--allow-host %q: want a host name without scheme, port or wildcard", host)
		}
	}
	return nil
}

// hosts returns the names that are allowed by the configuration of this node.
func (c Config) hosts() []string {
	names := slices.Concat(c.Clients.AllowHosts, c.Security.Web.Hosts)
	if host, _, err := net.SplitHostPort(c.HTTP.Advertise); err == nil {
		names = append(names, host)
	}
	return names
}

// limits returns the limits in the form that the gateway takes.
func (c Clients) limits() gateway.Limits {
	l := gateway.Limits{Connections: c.Connections}
	if c.Connections != 0 {
		l.ConnectionsPerClient = c.Connections / 2
	}
	if c.BehindProxy {
		l.ConnectionsPerClient = max(c.Connections, kv.ConnectionsMax) // the limit of all connections is reached first
		l.DataPerClient, l.StreamsPerClient = kv.RequestsInFlightMax, kv.StreamsInFlightMax
		l.WatchesPerClient = kv.WatchesInFlightMax
		l.LargeBytesPerClient = -1
		l.BodyBytesPerClient, l.AnswerBytesPerClient = kv.BodyBytesInFlightMax, kv.AnswerBytesInFlightMax
	}
	return l
}
