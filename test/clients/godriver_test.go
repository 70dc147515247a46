//go:build blackbox

package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// goCalls makes calls with the Go client.
type goCalls struct {
	db     *client.Client
	lock   *client.Lock
	repeat func(context.Context) ([]any, error) // the last call that has failed
}

func goDriver(t *testing.T) driver {
	g := &goCalls{}
	t.Cleanup(g.close)
	return func(t *testing.T, call []string) []string {
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
		defer cancel()
		results, err := g.call(ctx, call[0], call[1:])
		if failure, ok := errors.AsType[*client.Error](err); ok {
			if failure.Outcome == kv.OutcomeUnknown {
				return []string{"error", string(failure.Code), "unknown"}
			}
			return []string{"error", string(failure.Code), "not-applied"}
		}
		check(t, err)
		words := []string{"ok"}
		for _, result := range results {
			words = append(words, fmt.Sprint(result))
		}
		return words
	}
}

func (g *goCalls) close() {
	if g.db != nil {
		g.db.Close()
	}
}

func (g *goCalls) call(ctx context.Context, name string, args []string) (results []any, err error) {
	number := func(i int) (n int64) {
		if i < len(args) {
			n, _ = strconv.ParseInt(args[i], 10, 64) // a wrong number fails the case
		}
		return n
	}
	switch name {
	case "connect":
		g.close()
		g.db, err = client.New(client.Config{Endpoints: args[1:], EndpointsOnly: true, Timeout: time.Duration(number(0)) * time.Millisecond})
		return nil, err
	case "get":
		item, err := g.db.Get(ctx, args[0], client.ReadOptions{})
		return []any{string(item.Value), item.Version}, err
	case "locked-put":
		ctx = client.WithFence(ctx, client.Fence(g.lock.Context()))
		fallthrough
	case "put":
		done, err := g.db.Put(ctx, args[0], []byte(args[1]), client.PutOptions{IfMatch: kv.Version(number(2))})
		return []any{done.Version}, err
	case "add":
		done, err := g.db.Add(ctx, args[0], number(1), client.AddOptions{})
		return []any{done.Value}, err
	case "create":
		var txn client.Txn
		for _, key := range args {
			op := client.PutOp(key, []byte("v"))
			op.IfAbsent = true
			txn.Then = append(txn.Then, op)
		}
		done, err := g.db.Txn(ctx, txn)
		return []any{done.Version}, err
	case "scan":
		for item, err := range g.db.Scan(ctx, client.Range{Prefix: args[0], PageItems: 2}) {
			if err != nil {
				return nil, err
			}
			results = append(results, item.Key, item.Version)
		}
		return results, nil
	case "lock":
		g.lock, err = g.db.Lock(ctx, args[0], client.LockOptions{TTL: time.Hour, Wait: time.Duration(number(1)) * time.Millisecond})
		if err != nil {
			return nil, err
		}
		return []any{g.lock.Version()}, nil
	case "delete-range":
		done, err := g.db.DeleteBetween(ctx, args[0], append(args, "")[1])
		return []any{done.Deleted}, err
	case "watch", "state":
		return g.watch(ctx, client.Watch{Prefix: args[0], Since: kv.Version(number(1)), Initial: name == "state"}, int(number(2)))
	}
	return g.compound(ctx, name, args, number(1))
}

// watch returns the state, or else count changes.
func (g *goCalls) watch(ctx context.Context, w client.Watch, count int) (results []any, _ error) {
	for event, err := range g.db.Watch(ctx, w) {
		switch {
		case err != nil:
			return nil, err
		case event.Type == client.EventSnapshot:
			results = nil
		case event.Type == client.EventPut:
			results = append(results, event.Key, event.Version)
		}
		if event.Type == client.EventSynced || !w.Initial && len(results) == 2*count {
			break
		}
	}
	return results, nil
}

// compound makes the calls that need several of the client's.
func (g *goCalls) compound(ctx context.Context, name string, args []string, n int64) ([]any, error) {
	switch name {
	case "batch":
		return g.batch(ctx, args, "")
	case "append":
		return nil, g.appendTo(ctx, args)
	case "repeat":
		return g.repeat(ctx)
	case "folders":
		return g.folders(ctx, args[0])
	case "copy-json":
		var value any
		if _, found, err := g.db.GetJSON(ctx, args[0], &value, client.ReadOptions{}); !found || err != nil {
			return []any{"missing"}, err
		}
		_, putErr := g.db.PutJSON(ctx, args[1], value, client.PutOptions{})
		item, _, err := g.db.Find(ctx, args[1], client.ReadOptions{})
		return []any{item.ContentType}, cmp.Or(putErr, err)
	case "burst":
		var calls sync.WaitGroup
		errs := make([]error, n)
		for i := range errs {
			calls.Go(func() { _, errs[i] = g.db.Add(ctx, args[0], 1, client.AddOptions{}) })
		}
		calls.Wait()
		return nil, cmp.Or(errs...)
	case "outage":
		waited := false
		for event, err := range g.db.Watch(ctx, client.Watch{Prefix: args[0], Since: kv.Version(n)}) {
			if err != nil || waited && event.Waiting == "" {
				return nil, err
			}
			waited = event.Waiting != ""
		}
	}
	return nil, fmt.Errorf("unknown call %q", name)
}

func (g *goCalls) batch(ctx context.Context, keys []string, idempotencyKey string) (words []any, _ error) {
	var ops []client.Op
	for _, key := range keys {
		ops = append(ops, client.AddOp(key, 1))
	}
	results, err := g.db.BatchWith(ctx, ops, client.BatchOptions{IdempotencyKey: idempotencyKey})
	for _, r := range results {
		if e, failed := errors.AsType[*client.Error](r.Err); failed {
			g.repeat = func(ctx context.Context) ([]any, error) { return g.batch(ctx, keys, e.IdempotencyKey) }
			words = append(words, e.Outcome)
		} else {
			words = append(words, r.Number)
		}
	}
	return words, err
}

func (g *goCalls) appendTo(ctx context.Context, args []string) error {
	err := g.db.Transact(ctx, func(tx *client.Tx) error {
		item, _ := tx.Get(args[0])
		tx.Put(args[0], append(item.Value, args[1]...))
		for _, key := range args[2:] {
			tx.Write(client.Op{Kind: client.OpPut, Key: key, IfAbsent: true})
		}
		return nil
	})
	e, ok := errors.AsType[*client.Error](err)
	if err != nil && !ok { // a mistake in the arguments
		return &client.Error{Code: kv.CodeInvalid}
	}
	g.repeat = func(ctx context.Context) ([]any, error) {
		_, err := g.db.Txn(ctx, *e.Commit)
		if client.IsConditionFailed(err) {
			err = g.appendTo(ctx, args)
		}
		return nil, err
	}
	return err
}

func (g *goCalls) folders(ctx context.Context, prefix string) (names []any, _ error) {
	for cursor := ""; ; {
		page, err := g.db.Page(ctx, client.Range{Prefix: prefix, Delimiter: "/", PageItems: 1}, cursor)
		for _, item := range page.Items {
			names = append(names, item.Key)
		}
		for _, folder := range page.CommonPrefixes {
			names = append(names, folder)
		}
		if page.Next == "" {
			return names, err
		}
		cursor = page.Next
	}
}
