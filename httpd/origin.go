package httpd

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/quorate-db/quorate/kv"
)

// origins decides which web pages may use this node.
//
// A browser sends simple requests and forms of any page to any address: writes that it
// marks as another origin's are refused.
//
// A browser also lets a page talk to the host that it was loaded from. An attacker can
// point the name of a page at this node (DNS rebinding) and have the page read and write
// everything. Such a request has the attacker's name in its Host header, so a node
// without tokens serves known names only. Addresses and localhost are always safe: no
// page can make them mean another machine.
//
// cors.go has the exceptions: the consoles of the cluster's other nodes, and the origins that
// the operator has allowed.
type origins struct {
	scheme     string // of this node's own origin: "http://" or "https://"
	writes     http.CrossOriginProtection
	allowed    map[string]bool            // host names
	advertised atomic.Pointer[advertised] // by the nodes of the cluster, as last read
}

// advertised holds the addresses that the cluster's nodes advertise to clients.
type advertised struct {
	names   map[string]bool // hosts
	origins []string        // of their consoles
}

func newOrigins(names []string, secure bool) *origins {
	o := &origins{scheme: "http://", allowed: map[string]bool{}}
	if secure {
		o.scheme = "https://"
	}
	for _, name := range names {
		o.allowed[plainName(name)] = true
	}
	o.advertised.Store(&advertised{})
	return o
}

// plainName returns a host name in lower case, without the dot that may end it.
func plainName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// hostOf returns the host in a Host header, without its port and brackets.
func hostOf(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		return host
	}
	if inner, ok := strings.CutPrefix(header, "["); ok && strings.HasSuffix(inner, "]") {
		return inner[:len(inner)-1]
	}
	return header
}

// servesHost reports whether requests with this Host header are served.
func (o *origins) servesHost(ctx context.Context, header string, cluster Cluster) bool {
	if header == "" { // HTTP/1.0, which no browser speaks
		return true
	}
	host := hostOf(header)
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	name := plainName(host)
	if name == "localhost" || strings.HasSuffix(name, ".localhost") || o.allowed[name] || o.advertised.Load().names[name] {
		return true
	}
	return o.read(ctx, cluster).names[name]
}

// ownsOrigin reports whether an origin is that of a node of the cluster. The scheme has
// to be this node's: a page that came without encryption may be anyone's.
func (o *origins) ownsOrigin(ctx context.Context, origin string, cluster Cluster) bool {
	origin = o.plainOrigin(origin)
	return slices.Contains(o.advertised.Load().origins, origin) || slices.Contains(o.read(ctx, cluster).origins, origin)
}

// plainOrigin returns an origin as browsers write it: in lower case and without the port
// that its scheme implies. localhost becomes 127.0.0.1, which is what local nodes advertise.
func (o *origins) plainOrigin(origin string) string {
	implied := map[string]string{"http://": ":80", "https://": ":443"}[o.scheme]
	origin = strings.TrimSuffix(strings.ToLower(origin), implied)
	if rest, ok := strings.CutPrefix(origin, o.scheme+"localhost"); ok && (rest == "" || rest[0] == ':') {
		return o.scheme + "127.0.0.1" + rest
	}
	return origin
}

// read reads the advertised addresses anew.
func (o *origins) read(ctx context.Context, cluster Cluster) *advertised {
	nodes, err := cluster.Nodes(ctx)
	if err != nil {
		return &advertised{}
	}
	a := &advertised{names: make(map[string]bool, len(nodes))}
	for i := range nodes {
		for _, address := range []string{nodes[i].HTTPAddress, nodes[i].Manual.ConsoleAddress} {
			if host := hostOf(address); host != "" {
				a.names[plainName(host)] = true
				a.origins = append(a.origins, o.plainOrigin(o.scheme+address))
			}
		}
	}
	o.advertised.Store(a)
	return a
}

// checkHost refuses requests for hosts that are not known. With tokens there is no need
// to: the page of an attacker has none.
func (x *exchange) checkHost() error {
	if x.s.origins.servesHost(x.r.Context(), x.r.Host, x.s.opts.Cluster) {
		return nil
	}
	if c, err := x.s.opts.Cluster.Cluster(x.r.Context()); err != nil || c.MetaLeader == 0 { // clients take 421 as final
		return refusal(kv.CodeUnavailable, "this node reaches no leader of the meta shard, so it cannot tell whether a node advertises the name "+quoted([]byte(hostOf(x.r.Host))))
	}
	return refusal(codeUnknownHost, "without --auth a node answers only to IP addresses, localhost and the names that the cluster's nodes advertise, not to "+
		quoted([]byte(hostOf(x.r.Host)))+"; use an IP address, or start the node with --allow-host and the name")
}

// checkOrigin refuses writes that a browser sends for a page of another origin, unless the
// route is shared with that origin.
func (x *exchange) checkOrigin(shared bool) error {
	if shared || x.s.origins.writes.Check(x.r) == nil {
		return nil
	}
	return refusal(codeCrossOrigin, "a web page of another origin cannot write here; for the data API, start the node with --allow-origin and the page's origin")
}

// headerSameOrigin keeps pages of other origins from loading what is stored as a script
// or an image.
var headerSameOrigin = []string{"same-origin"}
