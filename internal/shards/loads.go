package shards

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// loadSampleEvery: of so many operations one leaves its key in the sample.
	loadSampleEvery = 64
	// loadSamplesMax and loadKeyBytesMax bound a shard's sample. A prefix is enough of
	// a key to split at.
	loadSamplesMax  = 256
	loadKeyBytesMax = 128
	// A shard is split by load only if at least loadSamplesMin keys have been sampled, and only
	// at a key that leaves at least 1/loadShareMin of the load on either side.
	loadSamplesMin = 32
	loadShareMin   = 8
)

// loads counts what each local replica serves.
type loads struct {
	shards sync.Map // kv.ShardID → *shardLoad
}

// shardLoad counts what one replica has served since the process started, and samples recently
// requested keys.
type shardLoad struct {
	reads, writes atomic.Uint64

	mu     sync.Mutex
	sample [][]byte // at most loadSamplesMax; the oldest is replaced
	next   int
}

func (l *loads) of(shard kv.ShardID) *shardLoad {
	if s, ok := l.shards.Load(shard); ok {
		return s.(*shardLoad)
	}
	s, _ := l.shards.LoadOrStore(shard, &shardLoad{})
	return s.(*shardLoad)
}

// forget drops the figures of a shard that this node no longer holds.
func (l *loads) forget(shard kv.ShardID) { l.shards.Delete(shard) }

// served returns the counts of a shard.
func (l *loads) served(shard kv.ShardID) (reads, writes uint64) {
	s := l.of(shard)
	return s.reads.Load(), s.writes.Load()
}

// read counts an answered request: each key, and a scan as one.
func (s *shardLoad) read(req *kvpb.ReadRequest) {
	n := len(req.Gets)
	if req.Scan != nil {
		n++
	}
	s.reads.Add(uint64(n))
	if n == 0 || rand.Uint32()%loadSampleEvery != 0 {
		return
	}
	switch at := rand.IntN(n); {
	case at < len(req.Gets):
		s.keep(req.Gets[at])
	default:
		s.keep(req.Scan.Start)
	}
}

// wrote counts an applied command by its transactions.
func (s *shardLoad) wrote(command []byte, transactions uint32) {
	s.writes.Add(uint64(transactions))
	if rand.Uint32()%loadSampleEvery != 0 {
		return
	}
	var c kvpb.Command
	if proto.Unmarshal(command, &c) != nil || len(c.Txns) == 0 {
		return
	}
	ops := c.Txns[rand.IntN(len(c.Txns))].Then
	if len(ops) > 0 {
		s.keep(ops[rand.IntN(len(ops))].Key)
	}
}

func (s *shardLoad) keep(key []byte) {
	key = bytes.Clone(key[:min(len(key), loadKeyBytesMax)])
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sample) < loadSamplesMax {
		s.sample = append(s.sample, key)
		return
	}
	s.sample[s.next] = key
	s.next = (s.next + 1) % loadSamplesMax
}

// splitKey returns the key that divides the load of a range most evenly. It refuses with
// kv.CodeConflict if too few keys were sampled, or if no key moves enough load, as when one key
// has all of it.
func (s *shardLoad) splitKey(d *kvpb.ShardDescriptor) ([]byte, error) {
	s.mu.Lock()
	keys := slices.Clone(s.sample)
	s.mu.Unlock()
	keys = slices.DeleteFunc(keys, func(k []byte) bool {
		return !kv.ShardSpan(d).Contains(k)
	})
	refuse := func(why string) error {
		return &kv.Error{Code: kv.CodeConflict, Outcome: kv.OutcomeNotApplied, Shard: kv.ShardID(d.Shard), Detail: "no key to split at by load: " + why}
	}
	if len(keys) < loadSamplesMin {
		return nil, refuse("too little was asked of the shard lately")
	}
	slices.SortFunc(keys, bytes.Compare)
	best := 0 // how many are before the key
	for i := 1; i < len(keys); i++ {
		if !bytes.Equal(keys[i-1], keys[i]) && imbalance(i, len(keys)) < imbalance(best, len(keys)) {
			best = i
		}
	}
	if min(best, len(keys)-best) < max(len(keys)/loadShareMin, 1) {
		return nil, refuse("nearly all of it is on one key")
	}
	return keys[best], nil
}

func imbalance(before, all int) int { return max(before, all-before) - min(before, all-before) }
