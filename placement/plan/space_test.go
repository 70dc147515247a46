package plan

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

const mib = 1 << 20

// diskWorld returns three nodes with six shards of 100 MiB, on disks of the given sizes in MiB.
func diskWorld(t *testing.T, copies string, sizes ...int64) *planWorld {
	w := newPlanWorld(t, &datadriven.TestData{CmdArgs: []datadriven.CmdArg{
		{Key: "rf", Vals: []string{copies}}, {Key: "expect", Vals: []string{"3"}}, {Key: "shards", Vals: []string{"6"}},
	}})
	for _, id := range []string{"1", "2", "3"} {
		w.line(t, "node", []string{id, "voter"})
	}
	w.in.Self = 1
	w.run(t)
	w.lead([]string{"preferred"})
	for _, h := range w.in.State.Shards() {
		w.d.Do(t, metatest.Report(&metapb.DescriptorReport{Shard: h.Current, ConfigIndex: 1}))
	}
	w.in.State = w.d.M.State()
	for i, size := range sizes {
		r := w.in.Health[kv.NodeID(i+1)].Report
		for _, replica := range r.Replicas[1:] { // after the meta shard
			replica.Bytes = 100 * mib
			r.DiskBytes += replica.Bytes
		}
		r.DiskFreeBytes = size*mib - r.DiskBytes
		r.Disk = &metapb.DiskReport{Size: 2000 * mib, Live: r.DiskBytes, Full: r.DiskFreeBytes < kv.DiskReserve(2000*mib)}
	}
	return w
}

func (w *planWorld) planned(kind StepKind) []Step {
	return slices.DeleteFunc(Next(w.in), func(s Step) bool { return s.Kind != kind })
}

// TestMovesByFreeSpace: all nodes have the same number of replicas and of bytes.
func TestMovesByFreeSpace(t *testing.T) {
	if moves := diskWorld(t, "1", 2000, 1000, 600).planned(StepBeginMove); len(moves) > 0 {
		t.Errorf("no node is short of space: %v", moves)
	}
	if moves := diskWorld(t, "1", 380, 400, 420).planned(StepBeginMove); len(moves) > 0 {
		t.Errorf("all nodes are short of space: %v", moves)
	}
	w := diskWorld(t, "1", 1000, 2000, 380)
	if moves := w.planned(StepBeginMove); len(moves) != 1 || moves[0].From != 3 || moves[0].To != 2 {
		t.Errorf("node 3 is short of space, and node 2 has most: %v", moves)
	}
	w.in.Health[3].Report.Disk.Reclaimable = 100 * mib
	if moves := w.planned(StepBeginMove); len(moves) > 0 {
		t.Errorf("node 3 is about to free space: %v", moves)
	}
}

// TestRoomDuringAMove: the room of both nodes is the same at every stage of a move. Otherwise the planner
// would undo one move by the next.
func TestRoomDuringAMove(t *testing.T) {
	w := diskWorld(t, "1", 1000, 2000, 380)
	move := w.planned(StepBeginMove)[0]
	w.d.Do(t, move.Command)
	w.in.State = w.d.M.State()
	rooms := func() [2]int64 {
		v := newClusterView(&w.in)
		return [2]int64{v.byID[uint64(move.From)].room(), v.byID[uint64(move.To)].room()}
	}
	want, to := rooms(), w.in.Health[move.To].Report
	arriving := &metapb.ReplicaReport{Shard: uint64(move.Shard)}
	to.Replicas = append(to.Replicas, arriving)
	slices.SortFunc(to.Replicas, func(a, b *metapb.ReplicaReport) int { return cmp.Compare(a.Shard, b.Shard) })
	for stage, advance := range []func(){
		func() { arriving.Received, to.DiskFreeBytes = 60*mib, to.DiskFreeBytes-60*mib },
		func() { arriving.Received, arriving.Bytes, to.DiskFreeBytes = 0, 100*mib, to.DiskFreeBytes-40*mib },
	} {
		if advance(); rooms() != want {
			t.Errorf("stage %d: %v, want %v", stage, rooms(), want)
		}
	}
}

func TestSplitsOnSmallDisks(t *testing.T) {
	w := diskWorld(t, "1", 2000, 2000, 2000)
	if splits := w.planned(StepBeginSplit); len(splits) > 0 {
		t.Errorf("on large disks: %v", splits)
	}
	w.in.Health[2].Report.Disk.Size = 900 * mib
	if splits := w.planned(StepBeginSplit); len(splits) == 0 {
		t.Error("a shard of more than a tenth of a disk does not split")
	}
}

// TestOutgrownReplica: a replica on a full disk has missed the deletes that would free its space.
func TestOutgrownReplica(t *testing.T) {
	w := diskWorld(t, "3", 2000, 2000, 650)
	shard := kv.FirstDataShard
	w.lead([]string{shard.String(), "1"})
	behind := w.in.replicaReport(3, shard)
	behind.Bytes, behind.Problem = 100*mib, &metapb.Problem{Code: kv.ProblemNoRoom}
	w.in.Health[3].Report.ClockMs = time.Minute.Milliseconds()
	w.in.replicaReport(1, shard).Bytes = 100 * mib
	if moves := w.planned(StepBeginMove); len(moves) > 0 {
		t.Errorf("nothing was deleted: %v", moves)
	}
	w.in.replicaReport(1, shard).Bytes = 10 * mib
	if moves := w.planned(StepBeginMove); len(moves) != 1 || moves[0].Shard != shard || moves[0].From != 3 {
		t.Errorf("most was deleted: %v", moves)
	}
}

func TestDiskProblems(t *testing.T) {
	w := diskWorld(t, "1", 2000, 400, 300)
	var got []string
	for _, p := range Problems(&w.in) {
		got = append(got, p.Severity+" "+p.Code+" "+w.in.State.NodeName(p.Node))
	}
	if want := []string{"critical disk-full n3", "warning disk-filling n2"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
