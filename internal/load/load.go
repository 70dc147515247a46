// Package load measures what clients ask of a node's replicas. It counts reads and writes by shard,
// and keeps one sample of recently used keys. The sample yields the key at which a busy shard splits,
// and the hot keys and prefixes. A Gauge relates both to the CPU time of the node, for the planner.
//
// Work that the cluster does for itself is left out: empty log entries, the reads that take a cut or
// validate a view, and the steps that end a transaction over several shards.
package load

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Meter measures the load of one node. It is safe for concurrent use.
type Meter struct {
	shards    sync.Map // kv.ShardID → *counts
	forgotten counts   // of shards that have left the node
	sample    sample
}

// counts is what one replica has served since the process started.
type counts struct {
	reads, writes atomic.Uint64
	work          atomic.Int64 // a time.Duration
}

// NewMeter returns a Meter that dates its sample by now.
func NewMeter(now func() time.Time) *Meter {
	m := &Meter{}
	m.sample.now, m.sample.began = now, now()
	m.sample.every.Store(1)
	return m
}

func (m *Meter) of(shard kv.ShardID) *counts {
	c, ok := m.shards.Load(shard)
	if !ok {
		c, _ = m.shards.LoadOrStore(shard, &counts{})
	}
	return c.(*counts)
}

// Forget drops the counts of a shard that this node no longer holds.
func (m *Meter) Forget(shard kv.ShardID) {
	if c, ok := m.shards.LoadAndDelete(shard); ok {
		m.forgotten.reads.Add(c.(*counts).reads.Load())
		m.forgotten.writes.Add(c.(*counts).writes.Load())
	}
}

// Served returns the counts of a shard.
func (m *Meter) Served(shard kv.ShardID) (reads, writes uint64) {
	c := m.of(shard)
	return c.reads.Load(), c.writes.Load()
}

// Total returns the counts of all shards that the node has held. It may be too low while Forget runs.
func (m *Meter) Total() (reads, writes uint64) {
	reads, writes = m.forgotten.reads.Load(), m.forgotten.writes.Load()
	for _, c := range m.shards.Range {
		reads, writes = reads+c.(*counts).reads.Load(), writes+c.(*counts).writes.Load()
	}
	return reads, writes
}

// Read counts a read that a replica has answered: each key, and a scan as one.
func (m *Meter) Read(shard kv.ShardID, req *kvpb.ReadRequest, resp *kvpb.ReadResponse) {
	n := len(req.Gets)
	if req.Scan != nil {
		n++
	}
	if n == 0 || req.ChangedSince != 0 {
		return
	}
	size := itemBytes(resp.Items...)
	for _, got := range resp.Gets {
		size += itemBytes(got.Item)
	}
	served := m.of(shard)
	served.reads.Add(uint64(n))
	served.work.Add(int64(readWork(n, len(resp.Items)+len(resp.CommonPrefixes), size)))
	if weight := m.sample.draw(size); weight > 0 {
		m.sample.add(usesOfRead(req, resp), weight)
	}
}

// Wrote counts an applied command by its transactions. answer is its encoded kvpb.Result.
func (m *Meter) Wrote(shard kv.ShardID, p *proposal.Proposal, answer []byte) {
	if !fromClient(p.Data) {
		return
	}
	served := m.of(shard)
	served.writes.Add(uint64(p.Versions))
	served.work.Add(int64(proposeWork(len(p.Data))))
	weight := m.sample.draw(len(p.Data))
	if weight == 0 {
		return
	}
	c := p.Command()
	var result kvpb.Result
	if c != nil && proto.Unmarshal(answer, &result) == nil {
		m.sample.add(usesOfCommand(c, &result), weight)
	}
}

// The tags of the fields kind and txns of a kvpb.Command, which the router encodes in this order.
const (
	tagKind = 1 << 3
	tagTxns = 3<<3 | 2
)

// fromClient reports, without decoding a command, whether it holds transactions of a client or locks
// keys for one.
func fromClient(command []byte) bool {
	if len(command) < 4 || command[0] != tagKind {
		return false
	}
	switch kvpb.CommandKind(command[1]) {
	case kvpb.CommandKind_COMMAND_WRITE:
		return !bytes.Equal(command[2:], []byte{tagTxns, 0}) // an empty transaction only raises the version
	case kvpb.CommandKind_COMMAND_DECIDE:
		return command[2] == tagTxns
	default:
		return kvpb.CommandKind(command[1]) == kvpb.CommandKind_COMMAND_LOCK
	}
}
