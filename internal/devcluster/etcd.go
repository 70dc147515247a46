package devcluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/task"
)

// etcdKeyspace is the keyspace that Options.EtcdPort serves. Its prefix is its name and a slash.
const etcdKeyspace = "etcd"

func (o Options) etcdAddress(node int) string { return fmt.Sprintf("127.0.0.1:%d", o.EtcdPort+node-1) }

// etcdArgs returns the flags with which a node serves etcd's clients.
func (o Options) etcdArgs(node int) []string {
	if o.EtcdPort == 0 {
		return nil
	}
	return []string{"--etcd-listen", etcdKeyspace + "=" + o.etcdAddress(node)}
}

// openEtcd creates the keyspace for etcd's clients, if they are to be served and it is missing. It
// returns when all nodes serve it.
func (d *supervisor) openEtcd(ctx context.Context) error {
	if d.o.EtcdPort == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	url := d.cluster.Endpoint(d.live()[0]) + "/v1/keyspaces/" + etcdKeyspace
	// Without any field, the request leaves the rules of an existing keyspace as they are.
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	if d.token.text != "" {
		req.Header.Set("Authorization", "Bearer "+d.token.text)
	}
	resp, err := (&http.Transport{TLSClientConfig: d.trust, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return fmt.Errorf("create the keyspace %s: %w", etcdKeyspace, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		why, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("create the keyspace %s: %s", etcdKeyspace, why)
	}
	for _, node := range d.live() {
		if err := d.awaitEtcd(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// awaitEtcd waits until a node serves the keyspace. It learns of it a moment after the one that has created it.
func (d *supervisor) awaitEtcd(ctx context.Context, node int) error {
	scheme, _, _ := strings.Cut(d.cluster.Endpoint(node), ":")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+d.o.etcdAddress(node)+"/health", nil)
	if err != nil {
		return err
	}
	for {
		if resp, err := (&http.Transport{TLSClientConfig: d.trust, DisableKeepAlives: true}).RoundTrip(req); err == nil {
			if _ = resp.Body.Close(); resp.StatusCode == http.StatusOK {
				return nil
			}
		}
		if !task.Pause(ctx, 20*time.Millisecond) {
			return fmt.Errorf("node %d does not serve etcd's API at %s: %w", node, d.o.etcdAddress(node), ctx.Err())
		}
	}
}
