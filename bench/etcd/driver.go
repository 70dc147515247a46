package main

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate-db/quorate/internal/bench"
)

// etcdDriver drives etcd's API through clientv3, at all nodes in turn. Sessions share their clients,
// so that requests of many ride in the same packets, or have their own, as on different machines.
// The keys are divided among groups of endpoints, such as the ports of several keyspaces.
type etcdDriver struct {
	groups [][]string
	shared []*clientv3.Client // one for each group; nil: each session has its own
}

const requestTimeout = 10 * time.Second

func newEtcdDriver(groups [][]string, share bool) (*etcdDriver, error) {
	d := &etcdDriver{groups: groups}
	if !share {
		return d, nil
	}
	var err error
	d.shared, err = d.connect()
	return d, err
}

func (d *etcdDriver) connect() (clients []*clientv3.Client, err error) {
	for _, endpoints := range d.groups {
		c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
		if err != nil {
			return nil, errors.Join(err, closeClients(clients))
		}
		clients = append(clients, c)
	}
	return clients, nil
}

func closeClients(clients []*clientv3.Client) (err error) {
	for _, c := range clients {
		err = errors.Join(err, c.Close())
	}
	return err
}

// Name implements bench.Driver.
func (d *etcdDriver) Name() string { return "etcd" }

// Session implements bench.Driver.
func (d *etcdDriver) Session(context.Context) (bench.Session, error) {
	if d.shared != nil {
		return etcdSession{clients: d.shared}, nil
	}
	clients, err := d.connect()
	return etcdSession{clients: clients, own: true}, err
}

// Outcome implements bench.Driver. etcd's errors do not contain the outcome, so every failure
// counts as unknown.
func (d *etcdDriver) Outcome(error) string { return "unknown" }

// Close closes the shared clients.
func (d *etcdDriver) Close() error { return closeClients(d.shared) }

type etcdSession struct {
	clients []*clientv3.Client
	own     bool
}

// of returns the client for a key. The first bytes of generated keys are evenly distributed.
func (s etcdSession) of(key string) *clientv3.Client { return s.clients[int(key[0])%len(s.clients)] }

func (s etcdSession) Put(ctx context.Context, key string, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := s.of(key).Put(ctx, key, string(value))
	return err
}

func (s etcdSession) Get(ctx context.Context, key string, stale bool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var opts []clientv3.OpOption
	if stale {
		opts = append(opts, clientv3.WithSerializable())
	}
	resp, err := s.of(key).Get(ctx, key, opts...)
	return err == nil && len(resp.Kvs) > 0, err
}

func (s etcdSession) Scan(ctx context.Context, start string, limit int) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := s.of(start).Get(ctx, start, clientv3.WithFromKey(), clientv3.WithLimit(int64(limit)))
	if err != nil {
		return 0, err
	}
	return len(resp.Kvs), nil
}

func (s etcdSession) Txn(ctx context.Context, keys []string, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	ops := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		ops[i] = clientv3.OpPut(key, string(value))
	}
	_, err := s.of(keys[0]).Txn(ctx).Then(ops...).Commit()
	return err
}

func (s etcdSession) Close() error {
	if s.own {
		return closeClients(s.clients)
	}
	return nil
}

// updater writes as Kubernetes does: a put compares the key's revision with the one that it has seen
// last. If they differ, it reads the key in the same transaction and tries again.
type updater struct {
	bench.Driver          // an etcdDriver
	revisions    sync.Map // by key
}

// Session implements bench.Driver.
func (u *updater) Session(ctx context.Context) (bench.Session, error) {
	s, err := u.Driver.Session(ctx)
	if err != nil {
		return nil, err
	}
	return updaterSession{s.(etcdSession), &u.revisions}, nil
}

type updaterSession struct {
	etcdSession
	revisions *sync.Map
}

func (s updaterSession) Put(ctx context.Context, key string, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	seen, _ := s.revisions.Load(key)
	revision, _ := seen.(int64)
	for {
		resp, err := s.of(key).Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
			Then(clientv3.OpPut(key, string(value))).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			return err
		}
		if resp.Succeeded {
			s.revisions.Store(key, resp.Header.Revision)
			return nil
		}
		revision = 0
		if kvs := resp.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
			revision = kvs[0].ModRevision
		}
	}
}

// pager lists as Kubernetes does: all keys under a prefix, in pages at the revision of the first one. Each scan
// is the next page, and goes to the next endpoint.
type pager struct {
	bench.Driver // an etcdDriver
	prefix       string
}

// Session implements bench.Driver.
func (p pager) Session(ctx context.Context) (bench.Session, error) {
	s, err := p.Driver.Session(ctx)
	if err != nil {
		return nil, err
	}
	return &pagerSession{etcdSession: s.(etcdSession), prefix: p.prefix}, nil
}

type pagerSession struct {
	etcdSession
	prefix, next string
	revision     int64
}

func (s *pagerSession) Scan(ctx context.Context, _ string, limit int) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := s.of(s.prefix).Get(ctx, cmp.Or(s.next, s.prefix), clientv3.WithRange(clientv3.GetPrefixRangeEnd(s.prefix)),
		clientv3.WithLimit(int64(limit)), clientv3.WithRev(s.revision))
	if err != nil {
		return 0, err
	}
	if resp.More {
		s.next, s.revision = string(resp.Kvs[len(resp.Kvs)-1].Key)+"\x00", cmp.Or(s.revision, resp.Header.Revision)
	} else {
		s.next, s.revision = "", 0
	}
	return len(resp.Kvs), nil
}
