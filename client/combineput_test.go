package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

func TestCombinedPutsKeepTheirOutcomes(t *testing.T) {
	c := newCombining(t, "/v1/batch")
	values := [][]byte{nil, []byte("\xff\x00"), []byte(`"q"`), bytes.Repeat([]byte("v"), 1000)}
	round := 0
	for _, refused := range []bool{false, true} {
		c.refusing.Store(refused)
		c.requests.Store(0)
		waitFor(t, func() bool {
			round++
			var all sync.WaitGroup
			for i := range 40 {
				all.Go(func() { putTwice(t, c.Client, fmt.Sprintf("%d\xfe/%d", round, i), values[i%len(values)]) })
			}
			all.Wait()
			return c.lanes.puts.resume() == refused && c.requests.Load() > 0
		})
	}
}

func putTwice(t *testing.T, c *Client, key string, value []byte) {
	for _, created := range []bool{true, false} {
		res, err := c.Put(t.Context(), key, value, PutOptions{})
		item, readErr := c.Get(t.Context(), key, ReadOptions{Consistency: kv.Linearizable})
		want := PutResult{Version: item.Version, Created: created, Served: Served{Shard: 7, Node: testNode.String()}}
		if err != nil || res != want || readErr != nil || !bytes.Equal(item.Value, value) || item.ContentType != "application/octet-stream" {
			t.Errorf("put %q: %+v, %v; read %+v, %v", key, res, err, item, readErr)
		}
	}
}

// A batch would drop what these puts ask for, or could not say who served them.
func TestSomePutsAreNeverCombined(t *testing.T) {
	c := newCombining(t, "/v1/batch")
	alone := func(name string, ctx context.Context, value []byte, o PutOptions) {
		c.lanes.puts.fastest, c.lanes.puts.slowest = 0, 0
		if _, _ = c.Put(ctx, "k", value, o); c.lanes.puts.slowest != 0 {
			t.Errorf("%s: the put went through the lane", name)
		}
	}
	if mustPut(t, c.Client, "k"); c.lanes.puts.slowest == 0 {
		t.Fatal("a plain put did not go through the lane")
	}
	alone("a condition", t.Context(), nil, PutOptions{IfAbsent: true})
	alone("a key of its own", t.Context(), nil, PutOptions{IdempotencyKey: "mine"})
	alone("a fence", WithFence(t.Context(), "lock@1"), nil, PutOptions{})
	alone("a large value", t.Context(), make([]byte, combinePutBytes), PutOptions{})
	hurried, cancel := context.WithTimeout(t.Context(), combineLeft/2)
	defer cancel()
	alone("little time", hurried, nil, PutOptions{})

	c.cfg.Retry.Attempts = 1
	alone("no retries", t.Context(), nil, PutOptions{})
	c.cfg.Retry.Attempts = 2

	older := c.routeTable("", []Node{{Alive: true, Level: kv.Level3}, {Alive: true, Level: kv.Level2}}, []Shard{{ID: 7}})
	older.inherit(c.routes.table.Load())
	c.routes.table.Store(older)
	alone("an older node", t.Context(), nil, PutOptions{})
}

func TestBatchOfPutsIsRepeatedOnlyInDoubt(t *testing.T) {
	const (
		done     = `{"status":201,"version":"5","created":true}`
		replayed = `{"status":201,"version":"5","created":true,"replayed":true}`
		locked   = `{"status":503,"code":"unavailable","outcome":"not-applied","retryable":true}`
		full     = `{"status":507,"code":"storage_full","outcome":"not-applied","retryable":false}`
		unknown  = `{"status":504,"code":"outcome_unknown","outcome":"unknown","retryable":true}`
	)
	results := func(a, b string) step { return answer(200, `{"results":[`+a+","+b+`]}`, "Quorate-Shard", "2") }
	denied := refuse(403, kv.CodeForbidden, kv.OutcomeNotApplied)
	for name, c := range map[string]struct {
		steps []step
		want  string
	}{
		"applied":                   {[]step{results(done, done)}, "done done"},
		"denied":                    {[]step{denied}, "alone alone"},
		"unreachable":               {[]step{unreachable}, "alone alone"},
		"one is refused":            {[]step{results(done, locked)}, "done alone"},
		"the answer is lost":        {[]step{cut, unreachable, results(replayed, replayed)}, "replayed replayed"},
		"one is in doubt":           {[]step{results(full, unknown), results(done, replayed)}, "done replayed"},
		"a first answer stands":     {[]step{results(done, unknown), results(locked, done)}, "done done"},
		"refused after a doubt":     {[]step{cut, denied}, "unknown unknown"},
		"one refused after a doubt": {[]step{cut, results(full, locked), results(full, replayed)}, "unknown replayed"},
		"too few results":           {[]step{answer(200, `{"results":[`+done+`]}`)}, "unknown unknown"},
		"no answer":                 {[]step{hang, hang, hang, hang}, "unknown unknown"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var sent []string // idempotency key and body
			db, err := New(Config{Endpoints: []string{"a:1"}, Retry: RetryPolicy{AttemptTimeout: time.Second}, Transport: step(func(r *http.Request) (*http.Response, error) {
				body, _ := io.ReadAll(r.Body)
				sent = append(sent, r.Header.Get("Idempotency-Key")+string(body))
				return c.steps[min(len(sent), len(c.steps))-1](r)
			})})
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			first := time.Now().Add(4 * time.Second)
			members := []*member[PutResult]{{key: "a", write: []byte("1"), deadline: first.Add(combineDelay)}, {key: "b", write: []byte("2"), deadline: first}}
			db.sendPuts(members, 0)
			if got := endOf(members[0]) + " " + endOf(members[1]); got != c.want || len(sent) != len(c.steps) || time.Now().After(first) {
				t.Errorf("%s: %s after %d requests, with %s left; want %s", name, got, len(sent), time.Until(first), c.want)
			}
			if len(slices.Compact(sent)) != 1 || strings.Index(sent[0], `{"ops":[1,2]}`) < 1 {
				t.Errorf("%s: sent %q", name, sent)
			}
		})
	}
}

func endOf(m *member[PutResult]) string {
	switch {
	case !m.answered:
		return "alone"
	case m.err != nil:
		return string(OutcomeOf(m.err))
	case m.result.Replayed:
		return "replayed"
	}
	return "done"
}
