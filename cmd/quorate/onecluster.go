package main

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/client"
)

// identifyTimeout is how long an endpoint has to name its cluster.
const identifyTimeout = 3 * time.Second

// withOneCluster is withClient for commands that spread all keys over many requests. Every client
// refuses endpoints of different clusters. This check also waits for slow ones, and covers older releases.
func (f *clientFlags) withOneCluster(ctx context.Context, do func(c *client.Client) error) error {
	config, err := f.clientConfig()
	if err != nil {
		return err
	}
	c, err := client.New(config)
	if err != nil {
		return usageError{err}
	}
	defer c.Close()
	if len(f.endpoints) == 1 {
		return do(c)
	}
	ids, first := clusterIDs(ctx, config), 0
	for i, id := range ids {
		if ids[first] == "" {
			first = i
		} else if id != "" && id != ids[first] {
			return usagef("--endpoint: %s and %s belong to different clusters, %s and %s", f.endpoints[first], f.endpoints[i], ids[first], id)
		}
	}
	return do(c)
}

// clusterIDs returns the id of each endpoint's cluster, "" if the endpoint does not answer.
func clusterIDs(ctx context.Context, config client.Config) []string {
	ids := make([]string, len(config.Endpoints))
	var calls sync.WaitGroup
	for i, endpoint := range config.Endpoints {
		one := config
		one.Endpoints, one.Timeout, one.TLS = []string{endpoint}, identifyTimeout, config.TLS.Clone()
		calls.Go(func() {
			c, err := client.New(one)
			if err != nil {
				return
			}
			defer c.Close()
			if cluster, err := c.Cluster(ctx); err == nil {
				ids[i] = cluster.ID
			}
		})
	}
	calls.Wait()
	return ids
}
