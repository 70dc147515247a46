package load

import (
	"fmt"
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// gauged is a node with a hundredth of a core that leads shard 2 and follows shard 3.
type gauged struct {
	*Gauge
	now        time.Time
	used       time.Duration
	generation uint64
}

func newGauged() *gauged {
	g := &gauged{now: time.Unix(1e9, 0), generation: 1}
	now := func() time.Time { return g.now }
	g.Gauge = NewGauge(NewMeter(now), Machine{
		Now: now, CPUTime: func() time.Duration { return g.used },
		Capacity: func() float64 { return 0.01 }, Saturated: func() bool { return false },
	})
	g.report()
	return g
}

func (g *gauged) report() *metapb.NodeReport {
	leads := &metapb.DescriptorReport{Shard: &kvpb.ShardDescriptor{Shard: 2, End: []byte("x")}}
	report := &metapb.NodeReport{Replicas: []*metapb.ReplicaReport{{Shard: 2, Generation: g.generation, Leads: leads}, {Shard: 3}}}
	g.Refresh(math.Inf(1))
	g.Annotate(report)
	return report
}

// read reads 400 keys per second for a Window, with 80 % of the capacity. The sample takes all of them.
func (g *gauged) read(key func(i int) string) *metapb.NodeReport {
	for i := range 6000 {
		g.now, g.used = g.now.Add(Window/6000), g.used+20*time.Microsecond
		g.meter.Read(2, &kvpb.ReadRequest{Gets: [][]byte{[]byte(key(i))}}, &kvpb.ReadResponse{Status: kvpb.Status_STATUS_OK})
	}
	g.report()
	return g.report()
}

func scattered(i int) string { return fmt.Sprintf("k%04d", i*617%1000) }

func TestGaugeReportsWork(t *testing.T) {
	g := newGauged()
	put, err := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{{Then: []*kvpb.Op{{}}}}})
	if err != nil {
		t.Fatal(err)
	}
	g.meter.Applied(3, []kv.Entry{{Commands: []kv.EntryCommand{{Data: put, Versions: 1}}}})
	report := g.read(scattered)
	leader, follower := report.Replicas[0], report.Replicas[1]
	if math.Abs(report.Cpu.Used-0.008) > 1e-6 || math.Abs(float64(leader.Work)-400*workRead.Seconds()) > 1e-6 || follower.Work == 0 {
		t.Errorf("%v, with the work %v and %v", report.Cpu, leader.Work, follower.Work)
	}
	if !leader.Needed || follower.Needed || g.Spare() > 0.003 {
		t.Errorf("needed: %v and %v; %v cores are spare", leader.Needed, follower.Needed, g.Spare())
	}
	for _, needed := range []bool{true, false} {
		g.now = g.now.Add(24 * time.Hour)
		if g.report().Replicas[0].Needed != needed || g.Spare() != 0.01 {
			t.Errorf("another idle day: want needed = %v; %v cores are spare", needed, g.Spare())
		}
	}
	g.read(scattered)
	g.generation++
	if r := g.report().Replicas[0]; r.Work != 0 || r.Histogram != nil {
		t.Errorf("after a split: %v", r)
	}
}

func TestHistogramShowsWhereLoadDivides(t *testing.T) {
	ascending := func(i int) string { return fmt.Sprintf("t%06d", i) }
	half := func(key func(int) string) func(int) string {
		return func(i int) string { return []string{key(i), scattered(i)}[i%2] }
	}
	for _, c := range []struct {
		name    string
		key     func(int) string
		largest *metapb.LoadBucket
	}{
		{"uniform", scattered, &metapb.LoadBucket{Share: 0.01}},
		{"one key", func(int) string { return "k" }, &metapb.LoadBucket{Share: 1, OneKey: true}},
		{"one key among others", half(func(int) string { return "k0500" }), &metapb.LoadBucket{Share: 0.5, OneKey: true}},
		{"ascending", ascending, &metapb.LoadBucket{Share: 1, Ascending: true}},
		{"ascending among others", half(ascending), &metapb.LoadBucket{Share: 0.5, Ascending: true}},
		{"five sequences", func(i int) string { return fmt.Sprint(i%5, ascending(i)) }, &metapb.LoadBucket{Share: 0.2, Ascending: true}},
		{"descending", func(i int) string { return ascending(9999 - i) }, &metapb.LoadBucket{Share: 1}},
		{"another shard's key", half(func(int) string { return "y" }), &metapb.LoadBucket{Share: 0.02}},
	} {
		got := &metapb.LoadBucket{}
		for _, b := range newGauged().read(c.key).Replicas[0].Histogram {
			if b.Share > got.Share {
				got = b
			}
		}
		if math.Abs(float64(got.Share/c.largest.Share)-1) > 0.2 || got.OneKey != c.largest.OneKey || got.Ascending != c.largest.Ascending {
			t.Errorf("%s: the largest bucket is %v, want %v", c.name, got, c.largest)
		}
	}
}
