package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/quorate-db/quorate/internal/etcdapi"
	"github.com/quorate-db/quorate/internal/gateway"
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
			TLS: p.webTLS, Hosts: append(p.config.Etcd.hosts(), p.config.hosts()...), Logger: p.node.log,
		})
		servers = append(servers, s)
		serving.Go(func() { s.Serve(l) })
		p.log.Info("serving etcd's API", "keyspace", name, "address", l.Addr().String())
	}
	return stop, nil
}
