package etcd

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func TestMutexExcludes(t *testing.T) {
	c, ctx := startQuorate(t, 3), testContext(t)
	var workers sync.WaitGroup
	for _, address := range c.etcd {
		client := connect(t, address)
		session, err := concurrency.NewSession(client)
		must(t, err)
		workers.Go(func() {
			defer session.Close()
			m := concurrency.NewMutex(session, "lock")
			for range 10 {
				if err := m.Lock(ctx); err != nil {
					t.Error(err)
					return
				}
				got, err := client.Get(ctx, "turn/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				if err == nil {
					_, err = client.Put(ctx, "turn/"+strconv.FormatInt(got.Count, 10), "")
				}
				if err != nil || m.Unlock(ctx) != nil {
					t.Errorf("under the lock: %v", err)
				}
			}
		})
	}
	workers.Wait()
	got, err := connect(t, c.etcd...).Get(ctx, "turn/", clientv3.WithPrefix())
	must(t, err)
	if got.Count != 30 {
		t.Errorf("30 turns wrote %d different keys", got.Count)
	}
}

func TestLeaseExpires(t *testing.T) {
	c, ctx := connect(t, startQuorate(t, 1).etcd...), testContext(t)
	lease, err := c.Grant(ctx, 5)
	must(t, err)
	put, err := c.Put(ctx, "k", "v", clientv3.WithLease(lease.ID))
	must(t, err)
	events := eventsThrough(t, c.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision)), put.Header.Revision+1)
	left, err := c.TimeToLive(ctx, lease.ID)
	must(t, err)
	if len(events) != 2 || events[1].Type != clientv3.EventTypeDelete || left.TTL != -1 {
		t.Errorf("events %v, TTL %d", events, left.TTL)
	}
}

func TestEtcdctlAndJSON(t *testing.T) {
	c, ctx := startQuorate(t, 1), testContext(t)
	for _, step := range []struct{ args, stdin, want string }{
		{"put a 1", "", "OK"},
		{"get a", "", "a\n1\n"},
		{"txn", "value(\"a\") = \"1\"\n\nput a 2\n\n\n", "SUCCESS"},
		{"lease grant 600", "", "granted with TTL(600s)"},
		{"lease list", "", "found 1 leases"},
		{"lock l echo held", "", "held"},
		{"compact 3", "", "compacted revision 3"},
		{"get a --rev 2", "", "has been compacted"},
		{"watch a --rev 2", "", "has been compacted"},
		{"member list", "", "http://" + c.etcd[0]},
		{"endpoint status", "", "3.7.0"},
		{"endpoint health", "", "is healthy"},
		{"user list", "", "Unimplemented"},
	} {
		cmd := exec.CommandContext(ctx, "etcdctl", append([]string{"--command-timeout=1m", "--dial-timeout=1m", "--endpoints", c.etcd[0]}, strings.Fields(step.args)...)...)
		cmd.Stdin = strings.NewReader(step.stdin)
		if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), step.want) {
			t.Errorf("etcdctl %s: %v\n%s\nwant %q", step.args, err, out, step.want)
		}
	}
	for _, step := range []struct{ path, body, want string }{
		{"/v3/kv/range", `{"key":"YQ==","new":1}`, `"mod_revision":"3","version":"2","value":"Mg=="`},
		{"/v3beta/kv/put", `{"key":"YQ==","lease":7}`, `"error":"etcdserver: requested lease not found"`},
		{"/v3/kv/put", `{"key":`, `"code":3`},
		{"/v3/lease/keepalive", `{"ID":7}`, `"ID":"7"}}`},
		{"/v3/watch", `{"create_request":{"key":"YQ==","start_revision":2}}`, `"canceled":true,"compact_revision":"3"`},
		{"/v3/auth/authenticate", `{}`, `authentication is not enabled`},
		{"/v3/auth/user/add", `{}`, `"code":12`},
	} {
		if got, err := request("POST", "http://"+c.etcd[0]+step.path, step.body); !strings.Contains(got, step.want) {
			t.Errorf("%s %s: %s %v\nwant %s", step.path, step.body, got, err, step.want)
		}
	}
	if got, err := request("GET", c.Endpoint(1)+"/v1/kv/test/a", ""); got != "2" {
		t.Errorf("the native API reads %q, %v", got, err)
	}
}

func TestLargeRanges(t *testing.T) {
	cluster := startQuorate(t, 1)
	c, ctx := connect(t, cluster.etcd...), testContext(t)
	const keys = 10
	for i := range keys {
		must(t, second(c.Put(ctx, "k"+strconv.Itoa(i), strings.Repeat("v", 1<<20))))
	}
	stream, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: keys - 1})
	must(t, err)
	streamed, last := 0, &pb.RangeResponse{}
	for part, err := stream.Recv(); !errors.Is(err, io.EOF); part, err = stream.Recv() {
		must(t, err)
		last = part.RangeResponse
		streamed += len(last.Kvs)
	}
	if streamed != keys-1 || last.Count != keys || !last.More {
		t.Errorf("streamed %d keys of %d, more: %t", streamed, last.Count, last.More)
	}
	for from, left := "k", int64(keys); left > 0; left -= 3 {
		page, err := c.Get(ctx, from, clientv3.WithRange("l"), clientv3.WithLimit(3), clientv3.WithRev(keys+1))
		must(t, err)
		if page.Count != left || page.More != (left > 3) {
			t.Fatalf("from %q on: %d keys, more: %t; want %d", from, page.Count, page.More, left)
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		must(t, second(c.Put(ctx, "kz"+from, "later")))
	}

	// A watch does not keep the node from stopping.
	<-c.Watch(ctx, "k", clientv3.WithCreatedNotify())
	must(t, cluster.Stop(ctx, 1))
}

func TestDevIsReadyOnlyWithItsKeyspace(t *testing.T) {
	t.Parallel()
	first := ports()
	cmd := exec.CommandContext(testContext(t), binary(t, "QUORATE_BINARY"), "dev", "--nodes=2", "--shards=1", "--data-dir", t.TempDir(),
		"--port", strconv.Itoa(first), "--etcd-port", strconv.Itoa(first+6))
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	defer func() {
		_ = cmd.Cancel()
		_, _ = io.Copy(io.Discard, out)
		_ = cmd.Wait()
	}()
	for lines := bufio.NewScanner(out); !strings.HasPrefix(lines.Text(), "cluster ready"); {
		if !lines.Scan() {
			t.Fatal("it has ended before it was ready")
		}
	}
	for node := range 2 {
		must(t, second(request("POST", "http://"+local(first+6+node)+"/v3/kv/put", `{"key":"YQ=="}`)))
	}
}
