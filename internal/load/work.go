package load

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Work is the CPU time that requests cost a replica on a typical core. Go does not account CPU time by
// goroutine, so it is estimated from counts and sizes, with these prices from profiles. Only their ratios
// have to be right: the planner compares work with work, and scales it by the CPU time that nodes measure.
const (
	workRead     = 6 * time.Microsecond // of a key, or to begin a scan
	workItem     = 700 * time.Nanosecond
	workReadByte = time.Nanosecond
	// Every replica logs and applies a write.
	workApply     = 12 * time.Microsecond
	workApplyByte = 8 * time.Nanosecond
	// The leader also receives it, sends it to the others and responds.
	workPropose     = 4 * time.Microsecond
	workProposeByte = 2 * time.Nanosecond
)

func readWork(reads, items, bytes int) time.Duration {
	return time.Duration(reads)*workRead + time.Duration(items)*workItem + time.Duration(bytes)*workReadByte
}

func applyWork(transactions uint32, bytes int) time.Duration {
	return time.Duration(transactions)*workApply + time.Duration(bytes)*workApplyByte
}

func proposeWork(bytes int) time.Duration { return workPropose + time.Duration(bytes)*workProposeByte }

// work returns what the uses behind a record have cost, in seconds.
func (r *record) work() float64 {
	each := readWork(1, int(r.items), int(r.bytes))
	if r.act != actRead {
		each = applyWork(1, int(r.bytes)) + proposeWork(int(r.bytes))
	}
	return float64(r.weight) * each.Seconds()
}

// Applied counts the work of entries that a replica has applied, as a leader or a follower.
func (m *Meter) Applied(shard kv.ShardID, entries []kv.Entry) {
	var work time.Duration
	for i := range entries {
		for _, c := range entries[i].Commands {
			if fromClient(c.Data) {
				work += applyWork(c.Versions, len(c.Data))
			}
		}
	}
	if work > 0 {
		m.of(shard).work.Add(int64(work))
	}
}

// Work returns the work of a shard's replica so far.
func (m *Meter) Work(shard kv.ShardID) time.Duration { return time.Duration(m.of(shard).work.Load()) }
