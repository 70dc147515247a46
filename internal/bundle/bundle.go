// Package bundle writes the archive of `quorate debug bundle`: what a bug report needs to know of a cluster.
// It asks for no value, secret or token, and removes keys unless they are wanted.
package bundle

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// requestsMax bounds the parts that are fetched concurrently.
const requestsMax = 16

// Options choose what a bundle holds.
type Options struct {
	Keys       bool // keep keys, prefixes and the bounds of shards
	CPUSeconds int  // for which each node records a CPU profile; 0 = none
	Version    any  // of the program that writes the bundle
}

// Result describes a bundle that was written.
type Result struct {
	Files   int
	Missing []string // the parts that could not be fetched, each with the reason
}

// writer fetches parts, and adds each to the archive as it arrives.
type writer struct {
	Options
	client  *client.Client
	fetches errgroup.Group

	mu      sync.Mutex
	archive *tar.Writer
	result  Result
	err     error // of the archive
}

// Write writes a bundle as a tar archive with gzip. A part that fails is named in missing.txt. Write fails
// only if no node lists the cluster's nodes, or if w does.
func Write(ctx context.Context, w io.Writer, c *client.Client, o Options) (Result, error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return Result{}, err
	}
	zip := gzip.NewWriter(w)
	b := &writer{Options: o, client: c, archive: tar.NewWriter(zip)}
	b.fetches.SetLimit(requestsMax)
	b.document("version.json", func() (any, error) { return o.Version, nil })
	b.document("nodes.json", func() (any, error) { return nodes, nil })
	b.addCluster(ctx)
	for i := range nodes {
		b.addNode(ctx, &nodes[i])
	}
	_ = b.fetches.Wait() // failures are in the result
	if slices.Sort(b.result.Missing); len(b.result.Missing) > 0 {
		b.add("missing.txt", []byte(strings.Join(b.result.Missing, "\n")+"\n"))
	}
	return b.result, cmp.Or(ctx.Err(), b.err, errors.Join(b.archive.Close(), zip.Close()))
}

// addCluster fetches the parts about the whole cluster.
func (b *writer) addCluster(ctx context.Context) {
	c := b.client
	b.document("cluster.json", func() (any, error) { return c.Cluster(ctx) })
	b.document("settings.json", func() (any, error) { return c.ClusterConfig(ctx) })
	b.document("shards.json", func() (any, error) { return c.Shards(ctx) })
	b.document("problems.json", func() (any, error) { return c.Problems(ctx) })
	b.document("events.json", func() (any, error) { return events(ctx, c) })
	b.document("operations.json", func() (any, error) { return c.Operations(ctx) })
	b.document("rules.json", func() (any, error) { return c.Rules(ctx) })
	b.document("keyspaces.json", func() (any, error) { return c.Keyspaces(ctx) })
	b.document("slow.json", func() (any, error) { return c.Slow(ctx, client.SlowQuery{Limit: kv.SlowMax}) })
	b.document("hot.json", func() (any, error) { return c.Hot(ctx, client.HotQuery{}) })
	b.document("history.json", func() (any, error) { return c.History(ctx) })
}

// events returns all events that the cluster keeps.
func events(ctx context.Context, c *client.Client) ([]client.Event, error) {
	all := []client.Event{}
	for after := uint64(0); ; after = all[len(all)-1].Seq {
		page, err := c.Events(ctx, after, kv.EventsMax, 0)
		if all = append(all, page...); err != nil || len(page) < kv.EventsMax {
			return all, err
		}
	}
}

// unsafeInPath matches what must not get from a node's name into the name of a file.
var unsafeInPath = regexp.MustCompile(`[^A-Za-z0-9_-]`)

// addNode fetches the metrics and the profiles of a node.
func (b *writer) addNode(ctx context.Context, n *client.Node) {
	dir := "nodes/" + unsafeInPath.ReplaceAllString(n.Name+"-"+n.ID, "_") + "/"
	b.fetch(dir+"metrics.txt", func() ([]byte, error) { return b.client.Metrics(ctx, n.ID) })
	for _, name := range []string{"heap", "goroutine"} {
		b.fetch(dir+name+".pprof", func() ([]byte, error) { return b.client.Profile(ctx, n.ID, name, 0) })
	}
	if b.CPUSeconds > 0 {
		b.fetch(dir+"cpu.pprof", func() ([]byte, error) { return b.client.Profile(ctx, n.ID, "profile", b.CPUSeconds) })
	}
}

// document is fetch for a JSON document, which it redacts.
func (b *writer) document(name string, get func() (any, error)) {
	b.fetch(name, func() ([]byte, error) {
		v, err := get()
		if err != nil {
			return nil, err
		}
		return redactedJSON(v, b.Keys)
	})
}

// fetch gets a file's content in the background.
func (b *writer) fetch(name string, get func() ([]byte, error)) {
	b.fetches.Go(func() error {
		content, err := get()
		b.mu.Lock()
		defer b.mu.Unlock()
		if err != nil {
			b.result.Missing = append(b.result.Missing, name+": "+redactedText(err.Error(), b.Keys))
		} else {
			b.add(name, content)
		}
		return nil
	})
}

// add writes a file into the archive. The caller holds mu, or no fetch is running.
func (b *writer) add(name string, content []byte) {
	err := b.archive.WriteHeader(&tar.Header{
		Name: "quorate-bundle/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second),
	})
	if err == nil {
		_, err = b.archive.Write(content)
	}
	if b.result.Files++; err != nil && b.err == nil {
		b.err = fmt.Errorf("write %s: %w", name, err)
	}
}
