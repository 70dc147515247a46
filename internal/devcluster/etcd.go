package devcluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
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

// openEtcd creates the keyspace for etcd's clients, if they are to be served and it is missing.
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
	fmt.Fprintf(d.stdout, "etcd's API: %s\n", d.o.etcdAddress(d.live()[0]))
	return nil
}
