package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// This file has the clients' transactions over several shards (C11). Each key has a chain of
// writers: its value is the name of the transaction that wrote it last, and a transaction reads
// every key that it writes. crossing_check.go looks for contradictions between the chains.
//
// Another set of keys holds accounts. Transfers between them add to one what they take from
// another, without reading, so that the balances of a consistent read always add up to zero. The
// condition of a transfer keeps the account that pays from falling below -overdraftMax.

// crossedKeys is how many keys, and how many accounts, each of the initial shards has.
const crossedKeys = 3

const overdraftMax = 500

// sighting is what a transaction or a read saw of a key.
type sighting struct {
	key     string
	writer  string // "" = the key did not exist
	version uint64
}

// crossing is a transaction or a read over several shards.
type crossing struct {
	name      string // unique; its writes carry it
	client    int
	writes    []string   // keys
	seen      []sighting // of all its keys, if they are known
	outcome   outcome
	denied    bool // it was answered to have had no effect
	version   uint64
	call, ret int64 // places in the order of all calls and returns; ret counts if it was answered
}

func (x *crossing) String() string {
	s := fmt.Sprintf("%s [%d, %d]", x.name, x.call, x.ret)
	for _, at := range x.seen {
		s += fmt.Sprintf(" %s=%q at %d", at.key, at.writer, at.version)
	}
	if len(x.writes) > 0 {
		s += fmt.Sprintf(" → writes %s at %d", x.writes, x.version)
	}
	return s
}

// crossings is their history.
type crossings struct {
	mu   sync.Mutex
	list []*crossing
}

func (c *crossings) add(x *crossing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = append(c.list, x)
}

func crossedKey(shard, i int) string { return fmt.Sprintf("s%02d/x%d", shard, i) }
func accountKey(shard, i int) string { return fmt.Sprintf("s%02d/acc%d", shard, i) }

// pickKeys returns up to n different keys of random shards.
func pickKeys(rng *rand.Rand, config Config, n int, name func(shard, i int) string) []string {
	var keys []string
	for len(keys) < min(n, config.Shards*crossedKeys) {
		if key := name(rng.IntN(config.Shards), rng.IntN(crossedKeys)); !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// cross sends a transaction or a read over several shards.
func (cl *client) cross() {
	switch p := cl.rng.IntN(100); {
	case p < 20:
		cl.transfer()
	case p < 30:
		cl.balances()
	case p < 40:
		cl.contend()
	case p < 55:
		cl.crossRead()
	default:
		cl.crossWrite()
	}
}

// crossWrite writes its name to some keys and reads these and others.
func (cl *client) crossWrite() {
	keys := pickKeys(cl.rng, cl.c.config, 1+cl.rng.IntN(5), crossedKey)
	cl.count++
	x := &crossing{name: fmt.Sprintf("x%d-%d", cl.id, cl.count), client: cl.id, writes: keys[:1+cl.rng.IntN(len(keys))]}
	txn := &kvpb.Txn{}
	for _, key := range keys {
		get := &kvpb.Op{Kind: kvpb.OpKind_OP_GET, Key: []byte(key)}
		txn.Then, txn.Otherwise = append(txn.Then, get), append(txn.Otherwise, get)
	}
	for _, key := range x.writes {
		txn.Then = append(txn.Then, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: []byte(x.name)})
	}
	if cl.rng.IntN(3) == 0 { // a condition that is mostly false, or mostly true
		kind := kvpb.GuardKind_GUARD_ABSENT
		if cl.rng.IntN(2) == 0 {
			kind = kvpb.GuardKind_GUARD_EXISTS
		}
		txn.Guards = []*kvpb.Guard{{Key: []byte(keys[cl.rng.IntN(len(keys))]), Kind: kind}}
	}
	x.call = cl.h.tick()
	written, err := cl.ask(txn)
	x.ret = cl.h.tick()
	cl.h.count(func(o *OpCounts) { o.Crossing++ })
	switch {
	case err == nil:
		if !written.Result.Succeeded {
			x.writes = nil
		}
		x.version = written.Result.Version
		for i, key := range keys {
			op := written.Result.Ops[i]
			x.seen = append(x.seen, sighting{key, string(op.Item.GetValue()), op.Item.GetVersion()})
		}
	case kv.OutcomeOf(err) == kv.OutcomeNotApplied:
		x.outcome, x.denied = unknown, true
	default:
		x.outcome = unknown
	}
	cl.h.crossings.add(x)
}

// ask sends a transaction once, or every fourth time to several nodes under one request id.
func (cl *client) ask(txn *kvpb.Txn) (kv.Written, error) {
	if cl.rng.IntN(4) == 0 {
		return cl.insist(txn)
	}
	n, _, epoch := cl.target()
	if n == nil {
		return kv.Written{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "no node runs")
	}
	written, err := cl.txn(n, txn)
	if n.crashedSince(epoch) {
		err = kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "the node crashed")
	}
	return written, err
}

// readTogether reads keys of several shards. It returns nil if there was no answer.
func (cl *client) readTogether(keys []string) []kv.Reading {
	n, _, epoch := cl.target()
	if n == nil {
		return nil
	}
	list := make([][]byte, len(keys))
	for i, key := range keys {
		list[i] = []byte(key)
	}
	readings, err := cl.get(n, list, kv.ReadOptions{})
	if err != nil || n.crashedSince(epoch) {
		return nil
	}
	return readings
}

// scanTogether reads keys by a scan of everything: by one page of the present state, or by small pages
// of a snapshot, each from another node. It returns nil if there was no answer.
func (cl *client) scanTogether(keys []string) []kv.Reading {
	req := kv.ScanRequest{Reverse: cl.rng.IntN(2) == 0}
	snapshot := cl.rng.IntN(2) == 0
	if snapshot {
		req.Limit = 1 + cl.rng.IntN(40)
	}
	found := map[string]*kvpb.Item{}
	for {
		page, err := cl.scanPage(&req, snapshot)
		if err != nil || page.More && !snapshot {
			return nil
		}
		for _, item := range page.Items {
			found[string(item.Key)] = item
		}
		if !page.More {
			break
		}
		if req.Reverse {
			req.End = page.Resume
		} else {
			req.Start = page.Resume
		}
		time.Sleep(time.Duration(cl.rng.IntN(100)) * time.Millisecond)
	}
	readings := make([]kv.Reading, len(keys))
	for i, key := range keys {
		readings[i].Item = found[key]
	}
	return readings
}

// scanPage reads one page. The first one of a snapshot chooses the version.
func (cl *client) scanPage(req *kv.ScanRequest, snapshot bool) (kv.Page, error) {
	n, _, epoch := cl.target()
	if n == nil {
		return kv.Page{}, errNoneRuns
	}
	page, err := through(n, cl.timeout(), func(r *gateway.Request) (kv.Page, error) {
		if snapshot && req.Read.At == 0 {
			at, err := r.Cut(kv.Span{})
			if err != nil {
				return kv.Page{}, err
			}
			req.Read.At = at
		}
		return r.Scan(*req, 1<<20)
	})
	if n.crashedSince(epoch) {
		err = errNoneRuns
	}
	return page, err
}

func (cl *client) crossRead() {
	keys := pickKeys(cl.rng, cl.c.config, 2+cl.rng.IntN(4), crossedKey)
	cl.count++
	x := &crossing{name: fmt.Sprintf("r%d-%d", cl.id, cl.count), client: cl.id, call: cl.h.tick()}
	readings := cl.readTogether(keys)
	x.ret = cl.h.tick()
	if readings == nil {
		return
	}
	for i, key := range keys {
		x.seen = append(x.seen, sighting{key, string(readings[i].Item.GetValue()), readings[i].Item.GetVersion()})
	}
	cl.h.crossings.add(x)
}

// transfer moves an amount between accounts.
func (cl *client) transfer() {
	keys := pickKeys(cl.rng, cl.c.config, 2+cl.rng.IntN(2), accountKey)
	amount := int64(1 + cl.rng.IntN(100))
	txn := &kvpb.Txn{}
	for i, key := range keys {
		delta := amount
		if i == 0 {
			delta = -amount * int64(len(keys)-1)
			txn.Guards = []*kvpb.Guard{{Key: []byte(key), Kind: kvpb.GuardKind_GUARD_AT_LEAST, Bound: -delta - overdraftMax}}
		}
		txn.Then = append(txn.Then, &kvpb.Op{Kind: kvpb.OpKind_OP_ADD, Key: []byte(key), Delta: delta})
	}
	_, _ = cl.ask(txn) // whatever becomes of it, the sum stays
	cl.h.count(func(o *OpCounts) { o.Crossing++ })
}

// balances reads all accounts and checks their sum.
func (cl *client) balances() {
	var keys []string
	for shard := range cl.c.config.Shards {
		for i := range crossedKeys {
			keys = append(keys, accountKey(shard, i))
		}
	}
	read := cl.readTogether
	if cl.rng.IntN(2) == 0 {
		read = cl.scanTogether
	}
	readings := read(keys)
	if readings == nil {
		return
	}
	var sum int64
	text := ""
	for i, r := range readings {
		if r.Item == nil {
			continue
		}
		n, err := strconv.ParseInt(string(r.Item.Value), 10, 64)
		if err != nil {
			cl.c.watch.violation("C11: account %s holds %q", keys[i], r.Item.Value)
		}
		if n < -overdraftMax {
			cl.c.watch.violation("C11: account %s holds %d, below the limit of its transfers", keys[i], n)
		}
		sum += n
		text += fmt.Sprintf(" %s=%d at %d", keys[i], n, r.Item.Version)
	}
	if sum != 0 {
		cl.c.watch.violation("C11: the balances add up to %d, seen by client %d at %s:%s", sum, cl.id, cl.c.now(), text)
	}
}
