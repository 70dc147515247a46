package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
	"github.com/quorate-db/quorate/internal/bench/quoratedriver"
	"github.com/quorate-db/quorate/internal/localcluster"
)

// quorateDriver drives Quorate through its Go client: one for all sessions, or one for each.
type quorateDriver struct {
	*quoratedriver.Driver // the one for all
	options               quoratedriver.Options
	shared                bool
	anyNode               bool // see load
	sessions              atomic.Int64
}

func newQuorateDriver(endpoints []string, shared bool) (*quorateDriver, error) {
	options := quoratedriver.Options{Endpoints: endpoints, Timeout: requestTimeout, Clients: bench.ClientsMax}
	options.Retry = shared // as by default; a client that never retries combines no puts
	d, err := quoratedriver.New(options)
	return &quorateDriver{Driver: d, options: options, shared: shared}, err
}

// Session implements bench.Driver.
func (q *quorateDriver) Session(ctx context.Context) (bench.Session, error) {
	if q.shared {
		return q.Driver.Session(ctx)
	}
	options := q.options
	if q.anyNode {
		i := int(q.sessions.Add(1)) % len(options.Endpoints)
		options.Endpoints, options.EndpointsOnly = options.Endpoints[i:i+1], true
	}
	d, err := quoratedriver.New(options)
	if err != nil {
		return nil, err
	}
	s, err := d.Session(ctx)
	return ownSession{s, d}, err
}

// ownSession is a session that does not share its client.
type ownSession struct {
	bench.Session
	driver *quoratedriver.Driver
}

func (s ownSession) Close() error { return errors.Join(s.Session.Close(), s.driver.Close()) }

// keyspacePorts are the etcd ports of a cluster: one for each keyspace on each machine.
type keyspacePorts struct{ first, machines, keyspaces int }

func keyspaceName(keyspace int) string { return fmt.Sprintf("program%d", keyspace+1) }

// address returns where a node (from 1) serves a keyspace (from 0).
func (p keyspacePorts) address(keyspace, node int) string {
	return fmt.Sprintf("127.0.0.1:%d", p.first+keyspace*p.machines+node-1)
}

// flags returns the arguments of a node's serve command.
func (p keyspacePorts) flags(node int) (args []string) {
	for k := range p.keyspaces {
		args = append(args, "--etcd-listen", keyspaceName(k)+"="+p.address(k, node))
	}
	return args
}

func (p keyspacePorts) connect(shared bool) (watchDriver, error) {
	groups := make([][]string, p.keyspaces)
	for k := range groups {
		for node := 1; node <= p.machines; node++ {
			groups[k] = append(groups[k], "http://"+p.address(k, node))
		}
	}
	return newEtcdDriver(groups, shared)
}

// create creates the keyspaces, and returns when all ports serve them and the shards are spread.
func (p keyspacePorts) create(ctx context.Context, c *localcluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, 2*startTimeout)
	defer cancel()
	await := func(method, url, body string) error {
		return c.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) error { return request(ctx, method, url, body) })
	}
	for k := range p.keyspaces {
		name := keyspaceName(k)
		if err := await(http.MethodPut, c.Endpoint(1)+"/v1/keyspaces/"+name, `{"prefix":"`+name+`/"}`); err != nil {
			return err
		}
		for node := 1; node <= p.machines; node++ {
			if err := await(http.MethodPost, "http://"+p.address(k, node)+"/v3/kv/range", `{"key":"YQ=="}`); err != nil {
				return err
			}
		}
	}
	if p.machines == nodes { // each has a copy of everything
		return nil
	}
	return awaitEven(ctx, c)
}

// request sends a JSON document, and returns an error unless the response is a success.
func request(ctx context.Context, method, url, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
	return err
}
