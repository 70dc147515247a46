package server

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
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
	// AllowOrigins are the web origins whose pages may call the data API.
	AllowOrigins []string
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
	return CheckOrigins(c.AllowOrigins)
}

// CheckOrigins returns an error unless all values of --allow-origin are web origins.
func CheckOrigins(origins []string) error {
	for _, origin := range origins {
		if serializeOrigin(origin) == "" {
			return fmt.Errorf("--allow-origin %q: want http(s)://host[:port] in ASCII, without a path or wildcard", origin)
		}
	}
	return nil
}

var originPattern = regexp.MustCompile(`^(https?)://([a-z0-9_.-]+|\[[0-9a-f:]+\])(?::([1-9][0-9]{0,4}))?/?$`)

// serializeOrigin returns an origin as browsers send it, or "" if the text is not an origin.
func serializeOrigin(text string) string {
	m := originPattern.FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return ""
	}
	scheme, host, port := m[1], m[2], m[3]
	if port == "" || scheme == "http" && port == "80" || scheme == "https" && port == "443" {
		return scheme + "://" + host
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return ""
	}
	return scheme + "://" + host + ":" + port
}

// origins returns AllowOrigins as browsers send them.
func (c Clients) origins() []string {
	var all []string
	for _, origin := range c.AllowOrigins {
		all = append(all, serializeOrigin(origin))
	}
	return all
}

// hosts returns the names that are allowed by the configuration of this node.
func (c Config) hosts() []string {
	names := slices.Concat(c.Clients.AllowHosts, c.Security.Web.Hosts)
	if host, _, err := net.SplitHostPort(c.HTTP.Advertise); err == nil {
		names = append(names, host)
	}
	return names
}

// limits returns the limits in the form that the gateway takes. memory is the Go runtime's limit: a small
// one leaves less room for responses.
func (c Clients) limits(memory int64) gateway.Limits {
	const least = 32 << 20 // twice the largest response
	l := gateway.Limits{
		Connections:         c.Connections,
		AnswerBytesInFlight: min(max(memory/8, least), kv.AnswerBytesInFlightMax),
		RangeBytes:          min(max(memory/4, least), gateway.RangeBytesMax),
	}
	l.AnswerBytesPerClient = min(l.AnswerBytesInFlight/2, kv.AnswerBytesPerClientMax)
	if c.Connections != 0 {
		l.ConnectionsPerClient = c.Connections / 2
	}
	if c.BehindProxy {
		l.ConnectionsPerClient = max(c.Connections, kv.ConnectionsMax) // the limit of all connections is reached first
		l.DataPerClient, l.StreamsPerClient = kv.RequestsInFlightMax, kv.StreamsInFlightMax
		l.WatchesPerClient = kv.WatchesInFlightMax
		l.LargeBytesPerClient = -1
		l.BodyBytesPerClient, l.AnswerBytesPerClient = kv.BodyBytesInFlightMax, l.AnswerBytesInFlight
	}
	return l
}
