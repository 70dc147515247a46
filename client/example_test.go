package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/memdata"
)

// docs/go-client.md shows these examples; internal/arch compares them.

// open connects to a server with an empty map behind the real HTTP API.
func open() (ctx context.Context, db *client.Client, stop func()) {
	cluster := &memdata.Cluster{}
	server := httptest.NewServer(httpd.New(httpd.Options{
		Data: memdata.New(1, 2), Cluster: cluster, Admin: memdata.NewAdmin(cluster), Health: cluster, Release: "test", Self: 1,
	}).Handler())
	db, err := client.New(client.Config{Endpoints: []string{server.URL}})
	if err != nil {
		log.Fatal(err)
	}
	return context.Background(), db, func() { db.Close(); server.Close() }
}

func ExampleNew() {
	db, err := client.New(client.Config{
		Endpoints: []string{"10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.3:7001"},
		Timeout:   5 * time.Second, // for each call, retries included
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}

func ExampleTrustCAFile() {
	trust, err := client.TrustCAFile("ca.pem") // printed by 'quorate cert'
	if err != nil {
		log.Print(err)
		return
	}
	db, err := client.New(client.Config{
		Endpoints: []string{"https://10.0.0.1:7001", "https://10.0.0.2:7001"},
		TLS:       trust,
		Token:     "qrt_…", // printed by 'quorate token create'
	})
	if err != nil {
		log.Print(err)
		return
	}
	defer db.Close()
}

func ExampleClient_Get() {
	ctx, db, stop := open()
	defer stop()

	if _, err := db.Put(ctx, "user/1", []byte("ann"), client.PutOptions{}); err != nil {
		log.Fatal(err)
	}
	item, err := db.Get(ctx, "user/1", client.ReadOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", item.Value)

	_, err = db.Get(ctx, "user/2", client.ReadOptions{})
	fmt.Println("not found:", client.IsNotFound(err))
	// Output:
	// ann
	// not found: true
}

func ExampleClient_Put() {
	ctx, db, stop := open()
	defer stop()
	if _, err := db.Put(ctx, "balance", []byte("100"), client.PutOptions{}); err != nil {
		log.Fatal(err)
	}

	for {
		item, err := db.Get(ctx, "balance", client.ReadOptions{})
		if err != nil && !client.IsNotFound(err) {
			log.Fatal(err)
		}
		n, _ := strconv.Atoi(string(item.Value))
		doubled := []byte(strconv.Itoa(n * 2))
		_, err = db.Put(ctx, "balance", doubled, client.PutOptions{IfUnchanged: &item})
		if client.IsConditionFailed(err) {
			continue // another client changed it since the read
		}
		if err != nil {
			log.Fatal(err)
		}
		break
	}

	item, _ := db.Get(ctx, "balance", client.ReadOptions{})
	fmt.Printf("%s\n", item.Value)
	// Output: 200
}

func ExampleClient_Watch() {
	ctx, db, stop := open()
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = db.Put(ctx, "user/1", []byte("ann"), client.PutOptions{})
	}()
	since, cluster := kv.Version(0), "" // from now on
	for change, err := range db.Watch(ctx, client.Watch{Prefix: "user/", Since: since, Cluster: cluster}) {
		if err != nil {
			log.Print(err)
			break
		}
		if change.Type != client.EventMark {
			fmt.Println(change.Type, change.Key, string(change.Value))
		}
		if !change.More {
			since, cluster = change.Version, change.Cluster // store both to continue here after a restart
		}
	}
}

// The accounts may lie in different shards.
func ExampleClient_Transact() {
	ctx, db, stop := open()
	defer stop()
	if _, err := db.Batch(ctx, []client.Op{
		client.PutOp("berlin/ann", []byte("100")), client.PutOp("tokyo/bob", []byte("5")),
	}); err != nil {
		log.Fatal(err)
	}

	err := db.Transact(ctx, func(tx *client.Tx) error {
		from, err := tx.Get("berlin/ann")
		if err != nil {
			return err
		}
		to, err := tx.Get("tokyo/bob")
		if err != nil {
			return err
		}
		a, _ := strconv.Atoi(string(from.Value))
		b, _ := strconv.Atoi(string(to.Value))
		if a < 30 {
			return errors.New("ann has less than 30")
		}
		tx.Put("berlin/ann", []byte(strconv.Itoa(a-30)))
		tx.Put("tokyo/bob", []byte(strconv.Itoa(b+30)))
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	for item, err := range db.Scan(ctx, client.Range{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s has %s\n", item.Key, item.Value)
	}
	// Output:
	// berlin/ann has 70
	// tokyo/bob has 35
}

func ExampleClient_Txn() {
	ctx, db, stop := open()
	defer stop()

	result, err := db.Txn(ctx, client.Txn{
		If:   []client.Guard{client.IfAbsent("user/1/name")},
		Then: []client.Op{client.PutOp("user/1/name", []byte("ann")), client.AddOp("user/1/logins", 1)},
		Else: []client.Op{client.AddOp("user/1/logins", 1)},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("created:", result.Succeeded)
	// Output: created: true
}

func ExampleIfUnchanged() {
	ctx, db, stop := open()
	defer stop()

	order := client.Range{Prefix: "order/42/", Snapshot: true}
	page, err := db.Page(ctx, order, "")
	if err != nil {
		log.Fatal(err)
	}
	_, err = db.Txn(ctx, client.Txn{
		If:   []client.Guard{client.IfUnchanged(order, page.At)},
		Then: []client.Op{client.PutOp("closed/42", []byte(strconv.Itoa(len(page.Items))))},
	})
	fmt.Println("changed meanwhile:", client.IsConditionFailed(err))
	// Output: changed meanwhile: false
}

func ExampleClient_Batch() {
	ctx, db, stop := open()
	defer stop()

	results, err := db.Batch(ctx, []client.Op{
		client.PutOp("user/1", []byte("ann")),
		client.PutOp("user/2", []byte("bob")),
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range results {
		if r.Err != nil {
			log.Print(r.Err) // one failed operation does not stop the others
		}
	}

	fmt.Println(len(results))
	// Output: 2
}

func ExampleClient_Scan() {
	ctx, db, stop := open()
	defer stop()
	if _, err := db.Batch(ctx, []client.Op{
		client.PutOp("user/1", []byte("ann")), client.PutOp("user/2", []byte("bob")),
	}); err != nil {
		log.Fatal(err)
	}

	for item, err := range db.Scan(ctx, client.Range{Prefix: "user/"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s = %s\n", item.Key, item.Value)
	}
	// Output:
	// user/1 = ann
	// user/2 = bob
}

func ExampleClient_Add() {
	ctx, db, stop := open()
	defer stop()

	visits, err := db.Add(ctx, "visits", 1, client.AddOptions{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(visits.Value)
	// Output: 1
}

func ExampleReadOptions() {
	ctx, db, stop := open()
	defer stop()
	if _, err := db.Put(ctx, "user/1", []byte("ann"), client.PutOptions{}); err != nil {
		log.Fatal(err)
	}

	item, err := db.Get(ctx, "user/1", client.ReadOptions{
		Consistency:  kv.Stale,        // any replica may answer
		MaxStaleness: 5 * time.Second, // but none that lags behind by more
	})
	if err != nil {
		log.Fatal(err)
	}

	fmt.Printf("%s\n", item.Value)
	// Output: ann
}

func ExampleIsOutcomeUnknown() {
	ctx, db, stop := open()
	defer stop()

	put := client.PutOptions{IdempotencyKey: "order-4711"}
	_, err := db.Put(ctx, "order/4711", []byte("paid"), put)
	if client.IsOutcomeUnknown(err) {
		// The write may have been applied. Under the same key it is safe to send it again.
		_, err = db.Put(ctx, "order/4711", []byte("paid"), put)
	}

	fmt.Println(err)
	// Output: <nil>
}
