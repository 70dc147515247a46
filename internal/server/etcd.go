package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/etcdapi"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Etcd configures the ports that serve etcd's API. Each entry is KEYSPACE=HOST:PORT.
type Etcd struct {
	Listen    []string // one for each keyspace
	Advertise []string // where clients reach this node; default: Listen
}

// addresses returns the addresses in the entries for a keyspace, or for all if that is "".
func addresses(entries []string, keyspace string) (out []string) {
	for _, entry := range entries {
		if name, address, _ := strings.Cut(entry, "="); keyspace == "" || name == keyspace {
			out = append(out, address)
		}
	}
	return out
}

func (e Etcd) advertised(keyspace string) []string {
	if list := addresses(e.Advertise, keyspace); len(list) > 0 {
		return list
	}
	return addresses(e.Listen, keyspace)
}

// hosts returns the hosts under which clients reach the ports.
func (e Etcd) hosts() (out []string) {
	for _, address := range addresses(slices.Concat(e.Listen, e.Advertise), "") {
		if host, _, _ := net.SplitHostPort(address); host != "" {
			out = append(out, host)
		}
	}
	return out
}

func (e Etcd) beyondLoopback() bool {
	return slices.ContainsFunc(addresses(e.Listen, ""), beyondLoopback)
}

func (e Etcd) validate() error {
	var errs []error
	for _, entry := range e.Listen {
		name, listen, ok := strings.Cut(entry, "=")
		if !ok || name == "" || len(addresses(e.Listen, name)) > 1 {
			errs = append(errs, fmt.Errorf("--etcd-listen %q: want KEYSPACE=HOST:PORT, once for each keyspace", entry))
			continue
		}
		for _, advertise := range e.advertised(name) {
			errs = append(errs, Address{listen, advertise}.validate("etcd"))
		}
	}
	for _, entry := range e.Advertise {
		if name, _, ok := strings.Cut(entry, "="); !ok || name == "" || len(addresses(e.Listen, name)) == 0 || len(addresses(e.Advertise, name)) > 1 {
			errs = append(errs, fmt.Errorf("--etcd-advertise %q: want KEYSPACE=HOST:PORT, at most once for each keyspace of --etcd-listen", entry))
		}
	}
	return errors.Join(errs...)
}

// serveEtcd opens the ports for etcd's clients. stop closes them and waits for their requests.
func (p *process) serveEtcd(ctx context.Context, g *gateway.Gateway) (stop func(context.Context), err error) {
	var servers []*etcdapi.Server
	var serving sync.WaitGroup
	stop = func(ctx context.Context) {
		for _, s := range servers {
			serving.Go(func() { s.Shutdown(ctx) })
		}
		serving.Wait()
	}
	for _, entry := range p.config.Etcd.Listen {
		name, address, _ := strings.Cut(entry, "=")
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
		if err != nil {
			stop(ctx)
			return nil, fmt.Errorf("--etcd-listen: %w", err)
		}
		s := etcdapi.New(etcdapi.Options{
			Gateway: g, Keyspace: name, Find: p.node.Control().Keyspace, Members: p.etcdMembers(name), Self: p.node.Identity().Node(), Cluster: p.node.Identity().ClusterID,
			Leader: p.node.leaderOf, NodeMetrics: p.etcdMetrics,
			TLS: p.webTLS, Hosts: append(p.config.Etcd.hosts(), p.config.hosts()...), Logger: p.node.log,
		})
		servers = append(servers, s)
		serving.Go(func() { s.Serve(l) })
		p.log.Info("serving etcd's API", "keyspace", name, "address", l.Addr().String())
	}
	return stop, nil
}

// leaderOf returns the leader of a shard according to this node's replica, 0 if there is none.
func (n *Node) leaderOf(shard kv.ShardID) (leader kv.NodeID) {
	if r, ok := n.host.Replica(shard); ok {
		leader, _ = r.Leader()
	}
	return leader
}

// hooks returns hooks that record the node's events in its metrics, and in those of its etcd ports.
func (p *process) hooks() Hooks {
	h := hooksOf(p.meter)
	if len(p.config.Etcd.Listen) == 0 {
		return h
	}
	logSync, roundTrip := h.LogSync, h.Peer.RoundTrip
	h.LogSync = func(took time.Duration) {
		logSync(took)
		p.etcdMetrics.LogSync(took)
	}
	h.Peer.RoundTrip = func(to kv.NodeID, c peer.Class, took time.Duration) {
		if roundTrip(to, c, took); c == peer.ClassRaft {
			p.etcdMetrics.RoundTrip(to, took)
		}
	}
	return h
}
