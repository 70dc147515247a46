package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bench"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/harness"
)

const (
	nodes        = 3 // unless more are measured; also the copies of all data
	startTimeout = 60 * time.Second
	stopTimeout  = 20 * time.Second
)

// system is one database under test.
type system struct {
	name  string
	loads string // a regular expression for the loads that it gets; empty = all
	start func(ctx context.Context, dir string) (*running, error)
}

// run starts the system with an empty folder, calls use, and stops it.
func (s system) run(ctx context.Context, use func(*running) error) (err error) {
	dir, err := os.MkdirTemp("", "bench-compare-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r, err := s.start(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.stop()) }()
	return use(r)
}

// benchDriver is a driver with an end.
type benchDriver interface {
	bench.Driver
	Close() error
}

// running is a system's processes and a way in.
type running struct {
	// connect returns a driver. If shared is set, all its sessions use one client.
	connect   func(shared bool) (watchDriver, error)
	endpoints []string // of the HTTP API; nil if clients use etcd's
	pids      []int
	cluster   *localcluster.Cluster // nil for etcd
	stop      func() error
}

// quorateSpec describes a cluster of Quorate.
type quorateSpec struct {
	name      string
	binary    string // empty: that of the options
	machines  int
	spare     int // machines that may be added later
	shards    int // at first; they split and merge as by default
	keyspaces int // if there are any, clientv3 uses their etcd ports
	args      []string
}

// quorate returns three nodes of Quorate with a number of shards.
func quorate(o options, shards int, args ...string) system {
	return quorateSpec{name: withShards("quorate", shards), machines: nodes, shards: shards, args: args}.system(o)
}

func withShards(name string, shards int) string {
	if shards == 1 {
		return name
	}
	return fmt.Sprintf("%s, %d shards", name, shards)
}

func (q quorateSpec) system(o options) system {
	return system{name: q.name, start: func(ctx context.Context, dir string) (*running, error) {
		most := q.machines + q.spare
		base, err := freePorts(o.port, (2+q.keyspaces)*most)
		if err != nil {
			return nil, err
		}
		args := q.args
		if o.profiles != "" {
			folder := filepath.Join(o.profiles, strings.NewReplacer(",", "", " ", "-").Replace(q.name))
			if err := os.MkdirAll(folder, 0o755); err != nil {
				return nil, err
			}
			args = append(slices.Clone(args), "--cpu-profile-dir", folder)
		}
		ports := keyspacePorts{first: base + 2*most, machines: q.machines, keyspaces: q.keyspaces}
		c := localcluster.New(localcluster.Options{
			Binary: cmp.Or(q.binary, o.quorate), Nodes: q.machines, HTTPPort: base, PeerPort: base + most, DataDir: dir,
			Shards: q.shards, ReplicationFactor: nodes, ExtraArgs: args, NodeArgs: ports.flags,
		})
		r := &running{cluster: c, stop: func() error {
			ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
			defer cancel()
			return c.StopAll(ctx)
		}}
		r.connect = func(shared bool) (watchDriver, error) { return newQuorateDriver(c.Endpoints(), shared) }
		r.endpoints = c.Endpoints()
		if err = startQuorate(ctx, c); err == nil && q.keyspaces > 0 {
			err = ports.create(ctx, c)
			r.connect, r.endpoints = ports.connect, nil
		}
		if err != nil {
			return nil, errors.Join(err, r.stop())
		}
		for i := 1; i <= q.machines; i++ {
			r.pids = append(r.pids, c.PID(i))
		}
		return r, nil
	}}
}

// startQuorate returns when all nodes have their even share of the shards and of the leaders.
func startQuorate(ctx context.Context, c *localcluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := c.StartAll(); err != nil {
		return err
	}
	return awaitEven(ctx, c)
}

func awaitEven(ctx context.Context, c *localcluster.Cluster) error {
	return c.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		shares, err := harness.SharesOf(ctx, client.Config{Endpoints: c.Endpoints()}, nodes)
		if err != nil {
			return err
		}
		return shares.Uneven(c.Count())
	})
}

// etcd returns three members of etcd. Its keys are divided among so many groups of clients.
func etcd(o options, name string, groups int) system {
	return system{name: name, start: func(ctx context.Context, dir string) (*running, error) {
		base, err := freePorts(o.port, 2*nodes)
		if err != nil {
			return nil, err
		}
		var peers []string
		for i := range nodes {
			peers = append(peers, fmt.Sprintf("n%d=http://127.0.0.1:%d", i, base+nodes+i))
		}
		var cmds []*exec.Cmd
		stop := func() error { return stopAll(cmds) }
		var endpoints []string
		for i := range nodes {
			url := fmt.Sprintf("http://127.0.0.1:%d", base+i)
			endpoints = append(endpoints, url)
			peer := fmt.Sprintf("http://127.0.0.1:%d", base+nodes+i)
			cmd := exec.Command(o.etcd, "--name", "n"+strconv.Itoa(i), "--data-dir", filepath.Join(dir, "n"+strconv.Itoa(i)),
				"--listen-client-urls", url, "--advertise-client-urls", url,
				"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
				"--initial-cluster", strings.Join(peers, ","), "--initial-cluster-state", "new")
			log, err := os.Create(filepath.Join(dir, fmt.Sprintf("n%d.log", i)))
			if err != nil {
				return nil, err
			}
			cmd.Stdout, cmd.Stderr = log, log
			err = cmd.Start()
			_ = log.Close() // the child has it
			if err != nil {
				return nil, firstError(err, stop())
			}
			cmds = append(cmds, cmd)
		}
		if err := awaitEtcdLeader(ctx, endpoints); err != nil {
			return nil, fmt.Errorf("%w (stopping: %v)", err, stop())
		}
		r := &running{stop: stop, connect: func(shared bool) (watchDriver, error) {
			return newEtcdDriver(slices.Repeat([][]string{endpoints}, groups), shared)
		}}
		for _, cmd := range cmds {
			r.pids = append(r.pids, cmd.Process.Pid)
		}
		return r, nil
	}}
}

// awaitEtcdLeader returns when the nodes have a leader.
func awaitEtcdLeader(ctx context.Context, endpoints []string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: startTimeout})
	if err != nil {
		return err
	}
	defer c.Close()
	for tick := time.NewTicker(100 * time.Millisecond); ; {
		for _, e := range endpoints {
			attempt, done := context.WithTimeout(ctx, time.Second)
			status, err := c.Status(attempt, e)
			done()
			if err == nil && status.Leader != 0 && status.Leader == status.Header.MemberId {
				tick.Stop()
				return nil
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			tick.Stop()
			return fmt.Errorf("etcd has no leader: %w", ctx.Err())
		}
	}
}

// stopAll ends processes that this program started.
func stopAll(cmds []*exec.Cmd) error {
	for _, cmd := range cmds {
		_ = cmd.Process.Kill() // their data is discarded, and an orderly end takes seconds
		_ = cmd.Wait()         // reports the signal
	}
	return nil
}

func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// freePorts finds n consecutive unused ports on loopback, from a given one on.
func freePorts(from, n int) (int, error) {
	for base := from; base < from+9000; base += n {
		free := true
		for p := base; p < base+n && free; p++ {
			l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(p)))
			if free = err == nil; free {
				_ = l.Close()
			}
		}
		if free {
			return base, nil
		}
	}
	return 0, fmt.Errorf("no %d free ports in a row", n)
}
