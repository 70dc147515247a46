//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// flood is many clients that scan and write, until its context ends.
type flood struct {
	http     http.Client
	statuses sync.Map // of each write, by its key
	refused  atomic.Int64
	applied  atomic.Int64
}

func (f *flood) send(ctx context.Context, method, url string) (status int, header http.Header) {
	req, _ := http.NewRequestWithContext(ctx, method, url, nil)
	resp, err := f.http.Do(req)
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body) // the status is all that counts
	return resp.StatusCode, resp.Header
}

func (f *flood) run(ctx context.Context, t *testing.T, endpoint string, id int) {
	for n := id; ctx.Err() == nil; n++ {
		if n%4 != 0 {
			f.send(ctx, http.MethodGet, endpoint+"/v1/kv?prefix=row/&limit=10000")
			continue
		}
		key := fmt.Sprintf("write/%d-%d", id, n)
		status, header := f.send(ctx, http.MethodPut, endpoint+"/v1/kv/"+key)
		f.statuses.Store(key, status)
		switch {
		case status/100 == 2:
			f.applied.Add(1)
		case status == http.StatusTooManyRequests && header.Get("Retry-After") == "":
			t.Error("a refusal has no Retry-After")
		case status == http.StatusTooManyRequests:
			f.refused.Add(1)
		}
	}
}

const (
	clientsFirst, clientsMax = 250, 2000
	doubleEvery              = 3 * time.Second // longer than a request waits for its refusal
)

// grow runs more and more clients, and returns when they have ended.
func (f *flood) grow(ctx context.Context, t *testing.T, endpoint string) {
	var running sync.WaitGroup
	defer running.Wait()
	for started, goal := 0, clientsFirst; goal <= clientsMax; started, goal = goal, 2*goal {
		for id := started; id < goal; id++ {
			running.Go(func() { f.run(ctx, t, endpoint, id) })
		}
		select {
		case <-time.After(doubleEvery):
		case <-ctx.Done():
			return
		}
	}
}

// G14. The flood doubles until the node refuses writes, so its size follows the machine's speed. The nodes
// get two processors each, so that the connections of one address can overload them on a large machine too.
func TestOverload(t *testing.T) {
	c := harness.Start(t, harness.Shape{
		Nodes: 3, Shards: 4, Env: []string{"GOMAXPROCS=2"},
		Args: []string{"--setting", "auto_balance=false,merge_bytes=0,split_load=0"},
	})
	c.WaitSettled(t)
	for batch := range 10 {
		ops := make([]string, 1000)
		for i := range ops {
			ops[i] = fmt.Sprintf(`{"op":"put","key":"row/%d-%d","value":%q}`, batch, i, strings.Repeat("v", 50))
		}
		harness.MustDo(t, http.MethodPost, c.Endpoint(1)+"/v1/batch", `{"ops":[`+strings.Join(ops, ",")+`]}`, time.Minute)
	}
	terms := func() (terms []uint64) {
		for _, s := range c.WaitSettled(t).Shards {
			terms = append(terms, s.Term)
		}
		return terms
	}
	before := terms()

	ctx, stop := context.WithCancel(t.Context())
	f := &flood{http: http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clientsMax}}}
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { f.grow(ctx, t, c.Endpoint(1)) })
	harness.Eventually(t, "some writes are refused, and others applied", func(ctx context.Context) error {
		problems, err := c.Admin().Problems(ctx)
		named := slices.ContainsFunc(problems, func(p client.Problem) bool {
			return p.Code == "overloaded" && strings.Contains(p.Summary, "address 127.0.0.1")
		})
		if refused, applied := f.refused.Load(), f.applied.Load(); refused < 100 || applied < 20 || !named {
			return fmt.Errorf("%d refused, %d applied; problems: %v, %v", refused, applied, problems, err)
		}
		return nil
	})
	stop()
	running.Wait()
	f.http.CloseIdleConnections()

	stored := map[string]bool{}
	for item, err := range c.Admin().Scan(t.Context(), client.Range{Prefix: "write/"}) {
		if err != nil {
			t.Fatal(err)
		}
		stored[item.Key] = true
	}
	for key, status := range f.statuses.Range {
		if is, status := stored[key.(string)], status.(int); is && status == http.StatusTooManyRequests || !is && status/100 == 2 {
			t.Errorf("%s: status %d, stored: %t", key, status, is)
		}
	}
	if after := terms(); !slices.Equal(before, after) {
		t.Errorf("the terms rose from %v to %v", before, after)
	}
}
