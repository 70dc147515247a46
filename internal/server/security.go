package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/quorate-db/quorate/internal/pki"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Security configures the protection of a node's ports.
type Security struct {
	// SecretFile holds the cluster's secrets, one a line, the one in use first. The node
	// rereads it when it changes. If it is empty, Secrets are used.
	SecretFile string
	// Secrets are secrets given by value. They never change.
	Secrets []pki.Secret
	// Peer are certificates of one's own for traffic between nodes, instead of secrets.
	Peer pki.Files
	// Web configures HTTPS for clients.
	Web WebTLS
	// Insecure allows listening beyond loopback without tokens for clients, or without a secret
	// or certificates for other nodes.
	Insecure bool
	// PrivateHTTP: no other machine reaches the client port over an open network, so tokens may
	// travel over plain HTTP.
	PrivateHTTP bool
}

// lookEvery is how often files of secrets and certificates are looked at. With the
// time that connections get to move, it bounds how long a removed secret is of use.
const lookEvery = 2 * time.Second

// hasSecret reports whether a cluster secret is configured.
func (s Security) hasSecret() bool { return s.SecretFile != "" || len(s.Secrets) > 0 }

// hasPeerFiles reports whether certificate files for traffic between nodes are configured.
func (s Security) hasPeerFiles() bool { return s.Peer != pki.Files{} }

// secured reports whether traffic between nodes is.
func (s Security) secured() bool { return s.hasSecret() || s.hasPeerFiles() }

func (s Security) validate() error {
	if s.SecretFile != "" && len(s.Secrets) > 0 {
		return errors.New("both --cluster-secret-file and QUORATE_CLUSTER_SECRET are set: use one of them")
	}
	if p := s.Peer; s.hasPeerFiles() && (p.Cert == "" || p.Key == "" || p.CA == "") {
		return errors.New("--peer-cert, --peer-key and --peer-ca must be set together")
	}
	if s.hasPeerFiles() && s.hasSecret() {
		return errors.New("both --peer-cert and a cluster secret are set: use one of them")
	}
	return s.Web.validate(s.hasSecret())
}

// secure reads the secrets and logs how the node is protected.
func (p *process) secure() error {
	s := p.config.Security
	p.warnIfExposed()
	if s.hasPeerFiles() {
		if err := p.securePeers(); err != nil {
			return err
		}
	}
	if s.hasSecret() {
		if err := p.secureBySecret(); err != nil {
			return err
		}
	}
	return p.secureWeb()
}

// securePeers reads the certificates for traffic between nodes.
func (p *process) securePeers() error {
	issued, err := pki.OpenIssued(p.config.Security.Peer, p.log, nil)
	if err != nil {
		return fmt.Errorf("--peer-cert, --peer-key, --peer-ca: %w", err)
	}
	p.issued = issued
	p.log.Info("securing peer traffic with certificates", "cluster", issued.Cluster(), "until", issued.Expires().UTC())
	p.watchCertificates(issued)
	return nil
}

// secureBySecret reads the cluster secrets.
func (p *process) secureBySecret() error {
	s := p.config.Security
	secrets := s.Secrets
	if s.SecretFile != "" {
		var err error
		if secrets, err = pki.ReadSecrets(s.SecretFile); err != nil {
			return fmt.Errorf("--cluster-secret-file: %w", err)
		}
	}
	ring, err := pki.NewKeyring(secrets, nil)
	if err != nil {
		return err
	}
	p.ring = ring
	p.log.Info("securing peer traffic with the cluster secret", "secret", ring.IDs()[0], "accepted", ring.IDs())
	if s.SecretFile != "" {
		p.looks = append(p.looks, pki.FollowSecrets(s.SecretFile, ring, p.log))
	}
	return nil
}

// follow watches the files until stop is called. Without files it leaves SIGHUP alone, which
// then ends the process as usual.
func (p *process) follow(ctx context.Context) (stop func()) {
	if len(p.looks) == 0 {
		return func() {}
	}
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		pki.Follow(ctx, lookEvery, hangup, p.looks...)
	}()
	return func() { signal.Stop(hangup); cancel(); <-done }
}

// peerSecurity returns the protection of a node's peer port, nil if it has none.
func (p *process) peerSecurity(id kv.NodeID) (peer.Security, error) {
	switch {
	case p.ring != nil:
		return peerSecurity{p.ring}, nil
	case p.issued != nil:
		if err := p.issued.For(id); err != nil {
			return nil, fmt.Errorf("--peer-cert: %w", err)
		}
		return peerSecurity{p.issued}, nil
	default:
		return nil, nil
	}
}

// peerSecurity is a keyring or files of certificates as the peer port wants them.
type peerSecurity struct{ by handshaker }

type handshaker interface {
	Handshake(ctx context.Context, conn net.Conn, self pki.Name, dialled bool) (*pki.Conn, error)
}

var _ peer.Security = peerSecurity{}

func (s peerSecurity) Handshake(ctx context.Context, conn net.Conn, self peer.Claim, dialled bool) (peer.Secured, error) {
	c, err := s.by.Handshake(ctx, conn, pki.Name{Cluster: self.Cluster, Node: self.Node}, dialled)
	if err != nil {
		return nil, err
	}
	return peerConn{c}, nil
}

type peerConn struct{ *pki.Conn }

func (c peerConn) Peer() peer.Claim {
	n := c.Conn.Peer()
	return peer.Claim{Node: n.Node, Cluster: n.Cluster, Shared: c.Issued()}
}

func (c peerConn) Standing() peer.Standing {
	switch c.Conn.Standing() {
	case pki.Current:
		return peer.Current
	case pki.Outdated:
		return peer.Outdated
	default:
		return peer.Revoked
	}
}

// admin is the control plane together with the checks of a node's data.
type admin struct {
	*placement.Control
	node *Node
}

// watchProblemsMax bounds the shards that a node names in every report as holding up its watches.
const watchProblemsMax = 8

// problems returns what only the process knows of a node: open ports, expiring certificates, watches that
// wait, hot keys, and overload.
func (p *process) problems(n *Node) []kv.Problem {
	self, name, now := n.identity.Node(), n.name(), time.Now()
	watches := watchProblems(self, name, n.router.WatchesBlocked(), now)
	return slices.Concat(p.config.exposure().problems(self, name), watches[:min(len(watches), watchProblemsMax)],
		expiryProblems(self, name, p.validities(), now), *n.load.problems.Load(), overloadProblems(self, name, n.queue.Status().Overload))
}
