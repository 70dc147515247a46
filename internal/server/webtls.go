package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/quorate-db/quorate/internal/pki"
)

// WebTLS configures HTTPS for clients.
type WebTLS struct {
	Cluster bool     // with a certificate by the cluster's authority
	Hosts   []string // more names and addresses for it
	Cert    string   // file of a certificate of one's own, instead
	Key     string   // and of its key
	CA      string   // file of authorities: clients must present a certificate signed by one of them; "" = no certificate needed
}

func (w WebTLS) on() bool { return w.Cluster || w.Cert != "" }

func (w WebTLS) validate(secured bool) error {
	switch {
	case (w.Cert == "") != (w.Key == ""):
		return errors.New("--tls-cert and --tls-key must be set together")
	case w.Cluster && w.Cert == "" && !secured:
		return errors.New("--tls requires --cluster-secret-file, from which the certificate is derived, or --tls-cert and --tls-key")
	case w.CA != "" && !w.on():
		return errors.New("--tls-ca requires --tls, or --tls-cert and --tls-key")
	case len(w.Hosts) > 0 && (!w.Cluster || w.Cert != ""):
		return errors.New("--tls-host requires --tls and the cluster's certificate")
	}
	for _, host := range w.Hosts {
		if host == "" || len(host) > 253 {
			return fmt.Errorf("--tls-host %q: want a name or an address", host)
		}
	}
	return nil
}

// secureWeb prepares HTTPS if it is configured.
func (p *process) secureWeb() error {
	w := p.config.Security.Web
	if !w.on() {
		return nil
	}
	get := p.clusterCertificate
	if w.Cert != "" {
		pair, err := pki.OpenPair(w.Cert, w.Key, p.log)
		if err != nil {
			return fmt.Errorf("--tls-cert, --tls-key: %w", err)
		}
		p.log.Info("serving clients over HTTPS", "certificate", w.Cert, "until", pair.Certificate().Leaf.NotAfter.UTC())
		p.watchCertificates(pair)
		get = func() (*tls.Certificate, error) { return pair.Certificate(), nil }
	} else {
		p.webHosts = webHosts(p.config.HTTP, slices.Concat(w.Hosts, p.config.Etcd.hosts()))
		p.log.Info("serving clients over HTTPS with the cluster's certificate", "hosts", p.webHosts)
	}
	p.webTLS = pki.WebConfig(get)
	if w.CA != "" {
		clients, err := pki.OpenClients(w.CA, p.log)
		if err != nil {
			return fmt.Errorf("--tls-ca: %w", err)
		}
		p.watchCertificates(clients)
		clients.Require(p.webTLS)
	}
	return nil
}

// clusterCertificate mints the certificate for clients with the cluster's authority at the
// first handshake, because the node's identity is known by then.
func (p *process) clusterCertificate() (*tls.Certificate, error) {
	id := p.node.Identity()
	return p.ring.WebCertificate(pki.Name{Cluster: id.ClusterID(), Node: id.Node()}, p.webHosts)
}

// webHosts returns the names and addresses that clients may use for this node: those it listens
// on and advertises, the machine's name, loopback, and the configured ones.
func webHosts(a Address, more []string) []string {
	hosts := append([]string{"localhost", "127.0.0.1", "::1"}, more...)
	for _, address := range []string{a.Listen, a.Advertise} {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			continue
		}
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			hosts = append(hosts, interfaceAddresses()...)
			continue
		}
		hosts = append(hosts, host)
	}
	if name, err := os.Hostname(); err == nil && name != "" {
		hosts = append(hosts, name)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func interfaceAddresses() []string {
	var out []string
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil // the names are left
	}
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			out = append(out, n.IP.String())
		}
	}
	return out
}
