package etcd

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate-db/quorate/internal/localcluster"
)

const patience = 2 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, try func() error) {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		if err := try(); err == nil {
			return
		} else if time.Now().After(until) {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

var portsTaken atomic.Int32

// ports returns the first of ten free ports, below those that the system hands out. No other test gets
// the ports that are 100 higher, which quorate dev takes too.
func ports() int {
next:
	for {
		n := int(portsTaken.Add(1))
		first := 23000 + 10*n + 100*(n/10)
		for port := first; port < first+10; port++ {
			l, err := net.Listen("tcp", local(port))
			if err != nil {
				continue next
			}
			l.Close()
		}
		return first
	}
}

func local(port int) string { return fmt.Sprint("127.0.0.1:", port) }

func binary(t *testing.T, variable string) string {
	if os.Getenv(variable) == "" {
		t.Fatalf("%s is not set: run scripts/test.sh etcd", variable)
	}
	return os.Getenv(variable)
}

// cluster is Quorate with the keyspace "test" under the prefix "test/".
type cluster struct {
	*localcluster.Cluster
	etcd []string // the address of each node's port for etcd's clients
}

// startNodes starts a cluster that does not have the keyspace yet.
func startNodes(t *testing.T, nodes int) *cluster {
	c, first := &cluster{}, ports()
	for i := range nodes {
		c.etcd = append(c.etcd, local(first+6+i))
	}
	c.Cluster = localcluster.New(localcluster.Options{
		Binary: binary(t, "QUORATE_BINARY"), Nodes: nodes, HTTPPort: first, PeerPort: first + 3, DataDir: t.TempDir(),
		Shards: 1, ReplicationFactor: nodes,
		NodeArgs: func(i int) []string { return []string{"--etcd-listen", "test=" + c.etcd[i-1]} },
	})
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.LogTail(1, 15))
		}
		for i := range nodes {
			_ = c.Kill(i + 1)
		}
	})
	must(t, c.StartAll())
	return c
}

func startQuorate(t *testing.T, nodes int) *cluster {
	c := startNodes(t, nodes)
	eventually(t, "create the keyspace", func() error {
		_, err := request("PUT", c.Endpoint(1)+"/v1/keyspaces/test", `{"prefix":"test/"}`)
		return err
	})
	for _, address := range c.etcd {
		awaitHealth(t, address)
	}
	return c
}

func awaitHealth(t *testing.T, address string) {
	eventually(t, "health of "+address, func() error {
		_, err := request("GET", "http://"+address+"/health", "")
		return err
	})
}

// startEtcd starts a real etcd and returns its address.
func startEtcd(t *testing.T) string {
	first := ports()
	clients, peers := "http://"+local(first), "http://"+local(first+1)
	cmd := exec.CommandContext(t.Context(), binary(t, "REAL_ETCD"), "--data-dir", t.TempDir(), "--unsafe-no-fsync",
		"--listen-client-urls", clients, "--advertise-client-urls", clients,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	awaitHealth(t, local(first))
	return local(first)
}

// request returns the body of a response, and an error unless its status is one of success.
func request(method, url, body string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s", resp.Status, text)
	}
	return string(text), err
}

func connect(t *testing.T, addresses ...string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: addresses, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// leader returns the number of the node that leads the keyspace.
func (c *cluster) leader(t *testing.T) int {
	client, ctx := connect(t, c.etcd[0]), testContext(t)
	var node int
	eventually(t, "find the leader among the members", func() error {
		status, err := client.Status(ctx, c.etcd[0])
		must(t, err)
		list, err := client.MemberList(ctx)
		must(t, err)
		for _, m := range list.Members {
			if m.ID == status.Leader && len(list.Members) == len(c.etcd) {
				node = 1 + slices.Index(c.etcd, strings.TrimPrefix(m.ClientURLs[0], "http://"))
				return nil
			}
		}
		return fmt.Errorf("leader %x, members %v", status.Leader, list.Members)
	})
	return node
}
