package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/test/upgrade"
)

const (
	httpPort = 27001
	peerPort = 27101
	poll     = 100 * time.Millisecond
	century  = 99 * 365 * 24 * time.Hour
)

// recorder fills a cluster. After the first error its methods do nothing.
type recorder struct {
	ctx    context.Context
	binary string
	dir    string
	offers []string // the commands and flags of the release
	nodes  *localcluster.Cluster

	client  *client.Client
	fixture upgrade.Fixture
	err     error
}

func recordCluster(ctx context.Context, binary, dir string, offers []string) (*upgrade.Fixture, error) {
	r := &recorder{ctx: ctx, binary: binary, dir: dir, offers: offers}
	r.start()
	if r.err == nil {
		defer r.client.Close()
		r.fill()
		r.reshape()
		r.fillKeyspace()
		r.backUp()
		r.describe()
		r.crash()
	}
	return &r.fixture, errors.Join(r.err, r.nodes.StopAll(ctx))
}

func (r *recorder) has(fact string) bool { return slices.Contains(r.offers, fact) }

// until repeats a step until it succeeds.
func (r *recorder) until(step func(context.Context) error) {
	if r.err == nil {
		r.err = r.nodes.PollNode(r.ctx, 2, poll, step)
	}
}

func (r *recorder) send(req upgrade.Request) (body []byte) {
	r.until(func(ctx context.Context) (err error) {
		body, err = req.Send(ctx, r.nodes.Endpoint(2), r.fixture.Root)
		return err
	})
	return body
}

func (r *recorder) call(method, target, body string, into any) {
	if response := r.send(upgrade.Request{Method: method, Target: target, Body: body}); into != nil && r.err == nil {
		r.err = json.Unmarshal(response, into)
	}
}

func (r *recorder) start() {
	tokenFile := filepath.Join(r.dir, "root.token")
	defer os.Remove(tokenFile)
	r.nodes = localcluster.New(localcluster.Options{
		Binary: r.binary, Nodes: upgrade.Nodes, HTTPPort: httpPort, PeerPort: peerPort, DataDir: r.dir, Shards: 3, ReplicationFactor: 3,
		ExtraArgs: []string{"--auth", "--root-token-file", tokenFile},
		NodeArgs: func(i int) []string {
			if i == upgrade.Nodes && r.has("quorate serve --log") {
				return []string{"--log", "bolt"}
			}
			return nil
		},
	})
	r.err = r.nodes.StartAll()
	r.until(func(context.Context) error {
		token, err := os.ReadFile(tokenFile)
		if r.fixture.Root = strings.TrimSpace(string(token)); err == nil && r.fixture.Root == "" {
			return errors.New("no root token yet")
		}
		return err
	})
	if r.err == nil {
		r.client, r.err = client.New(client.Config{Endpoints: r.nodes.Endpoints()[1:], Token: r.fixture.Root})
	}
	for i := range upgrade.Nodes {
		r.fixture.Peers = append(r.fixture.Peers, r.nodes.PeerAddress(i+1))
	}
}

func (r *recorder) put(key, value string, o client.PutOptions) (item upgrade.Item) {
	r.until(func(ctx context.Context) error {
		_, err := r.client.Put(ctx, key, []byte(value), o)
		if err != nil {
			return err
		}
		got, err := r.client.Get(ctx, key, client.ReadOptions{})
		item = upgrade.ItemOf(got)
		return err
	})
	return item
}

func (r *recorder) fill() {
	r.call("PATCH", "/v1/config", `{"dead_grace":"7m","merge_bytes":0,"split_load":0,"auto_balance":false,"moves_per_node":1}`, nil)
	for i := range 60 {
		r.put(fmt.Sprintf("%s/%02d", []string{"0", "M", "user"}[i%3], i), strings.Repeat("v", i), client.PutOptions{})
	}
	r.put("\x00\xff\xfe", "\x00\xff", client.PutOptions{})
	r.put("grüße/日本", "ü", client.PutOptions{ContentType: "text/plain; charset=utf-8"})
	r.put("large", strings.Repeat("0123456789", 10_000), client.PutOptions{})
	r.put("ttl", "x", client.PutOptions{TTL: century})
	r.fixture.Past = r.put("user/past", "first", client.PutOptions{})
	r.put("user/past", "second", client.PutOptions{})
	r.call("DELETE", "/v1/kv?prefix=M/1", "", nil)
	r.fixture.Repeated = []upgrade.Request{
		{Method: "POST", Target: "/v1/kv/once?op=add&delta=1", IdempotencyKey: "add"},
		{Method: "POST", Target: "/v1/batch", IdempotencyKey: "batch",
			Body: `{"ops":[{"op":"add","key":"0/once","delta":"1"},{"op":"add","key":"z/once","delta":"1"}]}`},
		{Method: "POST", Target: "/v1/txn", IdempotencyKey: "txn", Body: `{"then":[{"op":"add","key":"once/txn","delta":"1"}]}`},
	}
	if r.has("quorate touch") {
		r.call("POST", "/v1/kv/user/02?op=touch&ttl="+century.String(), "", nil)
		r.fixture.Repeated = append(r.fixture.Repeated, upgrade.Request{Method: "POST", Target: "/v1/txn", IdempotencyKey: "across",
			Body: `{"then":[{"op":"add","key":"0/across","delta":"1"},{"op":"add","key":"z/across","delta":"1"}]}`})
	}
	for _, req := range r.fixture.Repeated {
		r.send(req)
	}
	var app, revoked struct{ ID, Token string }
	r.call("POST", "/v1/tokens", `{"name":"app","grants":[{"role":"writer","prefix":"user/"}]}`, &app)
	r.call("POST", "/v1/tokens", `{"name":"revoked","grants":[{"role":"reader"}]}`, &revoked)
	r.call("DELETE", "/v1/tokens/"+revoked.ID, "", nil)
	r.fixture.Token, r.fixture.Revoked = app.Token, revoked.Token
}

// reshape leaves two splits and a merge in the logs.
func (r *recorder) reshape() {
	parameter := "at"
	if !r.has("quorate shards split --at") {
		parameter = "key"
	}
	change := func(key, verb string) {
		var op client.Operation
		r.until(func(ctx context.Context) error {
			shard, err := r.client.ShardOf(ctx, key)
			if err != nil {
				return err
			}
			body, err := upgrade.Request{Method: "POST", Target: "/v1/shards/" + shard.ID.String() + verb}.Send(ctx, r.nodes.Endpoint(2), r.fixture.Root)
			return errors.Join(err, json.Unmarshal(body, &op))
		})
		r.until(func(ctx context.Context) error {
			now, err := r.client.Operation(ctx, op.ID)
			if err == nil && now.State != "done" {
				err = fmt.Errorf("%s: %s", verb, now.State)
			}
			return err
		})
	}
	change("user/20", "/split?"+parameter+"=user/20")
	change("user/40", "/split?"+parameter+"=user/40")
	change("user/20", "/merge")
}

// fillKeyspace sets a rule, and creates a keyspace with a history, leases and a revoked lease.
func (r *recorder) fillKeyspace() {
	if !r.has("quorate keyspaces create") {
		return
	}
	r.until(func(ctx context.Context) error {
		return r.client.SetRule(ctx, client.Rule{Name: "ledger", Prefix: "ledger/", Copies: 3})
	})
	r.call("PUT", "/v1/keyspaces/"+upgrade.KeyspaceName, `{"quota_bytes":16777216}`, nil)
	for id := range int64(3) {
		r.until(func(ctx context.Context) error {
			_, err := r.client.GrantLeaseWithID(ctx, upgrade.KeyspaceName, id+1, century)
			return err
		})
	}
	for i := range 12 { // the first four keys are written twice
		r.put(fmt.Sprint(upgrade.KeyspaceName, "/", i%8), fmt.Sprint(i), client.PutOptions{Lease: int64(i % 4)})
	}
	r.call("POST", "/v1/keyspaces/"+upgrade.KeyspaceName+"/leases/1/renew", "", nil)
	r.call("DELETE", "/v1/keyspaces/"+upgrade.KeyspaceName+"/leases/3", "", nil)
	if r.has("quorate slow") {
		r.fillLevel4()
	}
	r.until(func(ctx context.Context) (err error) {
		if r.fixture.Rules, err = r.client.Rules(ctx); err == nil {
			r.fixture.Keyspace, err = upgrade.DumpKeyspace(ctx, r.client)
		}
		return err
	})
}

// fillLevel4 stores the settings of level 4, a large quota, and the lease of a token that is limited to a prefix.
func (r *recorder) fillLevel4() {
	const keyspace = "/v1/keyspaces/" + upgrade.KeyspaceName
	r.call("PATCH", "/v1/config", `{"grow_bytes":4294967296,"slow_threshold":"750ms"}`, nil)
	r.call("PUT", keyspace, `{"quota_bytes":17179869184}`, nil)
	var limited struct{ Token string }
	r.call("POST", "/v1/tokens", `{"name":"limited","grants":[{"role":"writer","prefix":"`+upgrade.KeyspaceName+`/own/"}]}`, &limited)
	var lease struct{ ID json.Number }
	r.until(func(ctx context.Context) error {
		grant := upgrade.Request{Method: "POST", Target: keyspace + "/leases?ttl=" + century.String()}
		body, err := grant.Send(ctx, r.nodes.Endpoint(2), limited.Token)
		return errors.Join(err, json.Unmarshal(body, &lease))
	})
	id, err := lease.ID.Int64()
	r.err = errors.Join(r.err, err)
	r.put(upgrade.KeyspaceName+"/own/key", "v", client.PutOptions{Lease: id})
}

// backUp writes a base, and an archive of the changes after it.
func (r *recorder) backUp() {
	if r.err != nil || !r.has("quorate backup --follow") {
		return
	}
	target := filepath.Join(r.dir, "backup")
	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(r.ctx, r.binary, args...)
		cmd.Env = append(os.Environ(), "QUORATE_ENDPOINT="+r.nodes.Endpoint(2), "QUORATE_TOKEN="+r.fixture.Root)
		return cmd
	}
	reached := func(item upgrade.Item) {
		r.until(func(context.Context) error {
			var listed []struct{ To time.Time }
			out, err := command("backup", "list", target, "-o", "json").Output()
			if err = errors.Join(err, json.Unmarshal(out, &listed)); err == nil && (len(listed) == 0 || listed[0].To.Before(item.Version.Time())) {
				err = errors.New("the archive is behind")
			}
			return err
		})
	}
	first, follow := r.put("archive/deleted", "x", client.PutOptions{}), command("backup", target, "--follow")
	if r.err = errors.Join(r.err, follow.Start()); r.err != nil {
		return
	}
	reached(first)
	r.call("DELETE", "/v1/kv/archive/deleted", "", nil)
	reached(r.put("archive/later", "y", client.PutOptions{}))
	r.err = errors.Join(r.err, follow.Process.Signal(os.Interrupt), follow.Wait())
	r.until(func(ctx context.Context) (err error) {
		r.fixture.Backup, err = upgrade.Dump(ctx, r.client)
		return err
	})
}

func (r *recorder) describe() {
	r.call("GET", "/v1/config", "", &r.fixture.Settings)
	r.until(func(ctx context.Context) (err error) {
		r.fixture.Items, err = upgrade.Dump(ctx, r.client)
		return err
	})
}

// crash stops the first node and kills the others, while a client writes.
func (r *recorder) crash() {
	write := func(n int) {
		for range n {
			i := len(r.fixture.Written)
			r.fixture.Written = append(r.fixture.Written, r.put(fmt.Sprintf("%c~last/%02d", "0Mz"[i%3], i), "v", client.PutOptions{}))
		}
	}
	write(15)
	r.err = errors.Join(r.err, r.nodes.Stop(r.ctx, 1))
	write(15)
	ctx, cancel := context.WithCancel(r.ctx)
	begun, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for i := 0; ctx.Err() == nil; i++ {
			_, _ = r.client.Put(ctx, fmt.Sprint("z~unknown/", i), nil, client.PutOptions{}) // may or may not survive
			if i == 3 {
				close(begun)
			}
		}
	}()
	select {
	case <-begun:
	case <-ended:
	}
	r.err = errors.Join(r.err, r.nodes.Kill(2), r.nodes.Kill(3))
	cancel()
	<-ended
	r.fixture.Stopped = time.Now().UTC()
}
