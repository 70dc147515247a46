package server

import (
	"strings"

	"github.com/quorate-db/quorate/kv"
)

// exposure describes what a client on another machine can do or read without credentials.
type exposure struct {
	clients bool // read and write everything: the HTTP port requires no token
	peers   bool // join as a node: the peer port requires no certificate
	clear   bool // read clients' tokens, which are sent over plain HTTP
}

// exposure returns what c exposes beyond loopback. Open client and peer ports occur only with
// --insecure: without it, such a configuration is invalid.
func (c Config) exposure() exposure {
	beyond := beyondLoopback(c.HTTP.Listen) || c.Etcd.beyondLoopback()
	return exposure{
		clients: c.Security.Insecure && !c.Auth.On && beyond,
		peers:   c.Security.Insecure && !c.Security.secured() && beyondLoopback(c.Peer.Listen),
		clear:   c.Auth.On && !c.Security.Web.on() && !c.Security.PrivateHTTP && beyond,
	}
}

// open reports whether every client or peer that reaches the node has full access.
func (e exposure) open() bool { return e.clients || e.peers }

// beyondLoopback reports whether other machines can connect to an address.
func beyondLoopback(listen string) bool {
	host, err := hostPort(listen, false)
	return err == nil && !loopback(host)
}

// ports returns the names of the open ports.
func (e exposure) ports() string {
	var words []string
	if e.clients {
		words = append(words, "client port")
	}
	if e.peers {
		words = append(words, "peer port")
	}
	return strings.Join(words, " and its ")
}

// help returns the steps that close the open ports.
func (e exposure) help() string {
	var words []string
	if e.clients {
		words = append(words, "start every node with --auth, and create tokens for clients with 'quorate token create'")
	}
	if e.peers {
		words = append(words, "run 'quorate secret new --out FILE' and start every node with --cluster-secret-file FILE, or with --peer-cert, --peer-key and --peer-ca")
	}
	return strings.Join(words, "; ")
}

// warnIfExposed logs a warning for each exposure.
func (p *process) warnIfExposed() {
	e := p.config.exposure()
	if e.open() {
		p.log.Warn("THIS NODE IS NOT SECURED: anyone who can reach its "+e.ports()+" can read and write everything",
			"http", p.config.HTTP.Listen, "peer", p.config.Peer.Listen, "help", e.help())
	}
	if e.clear {
		p.log.Warn("TOKENS ARE SENT IN CLEAR TEXT: this node serves remote clients over plain HTTP, so anyone on the network path can read their tokens; set --tls",
			"http", p.config.HTTP.Listen)
	}
}

// problems returns the exposures as problems of the node with that name.
func (e exposure) problems(node kv.NodeID, name string) []kv.Problem {
	var out []kv.Problem
	if e.open() {
		out = append(out, kv.Problem{
			Code: "insecure", Severity: kv.SeverityWarning, Node: node,
			Summary: "node " + name + " runs with --insecure: anyone who can reach its " + e.ports() + " can read and write everything",
			Help:    e.help(),
		})
	}
	if e.clear {
		out = append(out, kv.Problem{
			Code: "tokens-in-clear", Severity: kv.SeverityWarning, Node: node,
			Summary: "node " + name + " serves remote clients over plain HTTP: anyone on the network path can read their tokens",
			Help:    "start every node with --tls, and give clients the certificate that 'quorate cert' prints; or keep the port in a private network or behind a proxy that speaks TLS, and set --private-http",
		})
	}
	return out
}
