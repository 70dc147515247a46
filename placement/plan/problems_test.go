package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

// TestProblems runs the transcripts in testdata/problems: from a state and reports to
// problems. Commands besides those of TestPlan:
//
//	health       a line per node: ID [silent=D] [clock=D] [via=ID] [free=MIB]; silent makes it dead
//	unserved     a line per shard: SHARD D; no leader has been ready for so long
//	unready      a line per shard: SHARD NODE; the node leads, but cannot serve
//	empty        a line per replica: NODE SHARD; it has no data
//	frozen       a line per shard: SHARD D
//	new-leader   the meta shard's leader has just been elected
//	problems     what is wrong
//	remains      a line per shard: SHARD; what is left of it
func TestProblems(t *testing.T) {
	datadriven.Walk(t, "testdata/problems", func(t *testing.T, path string) {
		var w *planWorld
		datadriven.RunTest(t, path, func(t *testing.T, c *datadriven.TestData) string {
			switch c.Cmd {
			case "cluster":
				w = newPlanWorld(t, c)
				w.in.Self, w.in.Leading, w.in.Unserved = 1, time.Hour, map[kv.ShardID]time.Time{}
				return ""
			case "run":
				w.run(t) // makes the shards
				return ""
			case "new-leader":
				w.in.Leading = 0
				return ""
			case "problems":
				return metatest.Problems(Problems(&w.in))
			case "remains":
				return w.remains(c.Input)
			}
			for _, line := range strings.Split(c.Input, "\n") {
				f := strings.Fields(line)
				if len(f) > 0 && !w.harm(t, c.Cmd, f) {
					w.line(t, c.Cmd, f)
				}
			}
			return ""
		})
	})
}

// remains returns what is left of shards, and the command that recovers them.
func (w *planWorld) remains(lines string) string {
	var b strings.Builder
	for _, f := range strings.Fields(lines) {
		shard := kv.ShardID(metatest.Number(f))
		left, err := Remains(&w.in, shard)
		if err != nil {
			fmt.Fprintln(&b, kv.AsError(err).Detail)
			continue
		}
		fmt.Fprintf(&b, "shard %s:", shard)
		for _, r := range left.Replicas {
			fmt.Fprintf(&b, " %d", r.Node)
			if r.Lost {
				b.WriteString(" lost")
			}
		}
		for _, empty := range []bool{false, true} {
			if c, err := RecoverShard(&w.in, shard, empty); err != nil {
				fmt.Fprintf(&b, "\n  empty %t: %s", empty, kv.AsError(err).Detail)
			} else {
				fmt.Fprintf(&b, "\n  empty %t: on node %d", empty, c.GetRecoverShard().Node)
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// harm carries out the commands of TestProblems, and reports whether cmd is one.
func (w *planWorld) harm(t *testing.T, cmd string, f []string) bool {
	span := func(text string) time.Duration {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	if cmd == "node" || cmd == "lead" || cmd == "replica" {
		return false
	}
	shard := kv.ShardID(metatest.Number(f[0]))
	switch cmd {
	case "health":
		node := kv.NodeID(metatest.Number(f[0]))
		h, o := w.in.Health[node], options(f[1:])
		if silent, ok := o["silent"]; ok {
			h.Liveness, h.SilentFor = Dead, span(silent)
		}
		if clock, ok := o["clock"]; ok {
			h.ClockAhead = span(clock)
		}
		if free, ok := o["free"]; ok {
			report := proto.CloneOf(h.Report)
			report.DiskBytes, report.DiskFreeBytes = 100<<30, int64(metatest.Number(free))<<20
			h.Report = report
		}
		h.Via = kv.NodeID(metatest.Number(o["via"]))
		w.in.Health[node] = h
	case "unserved":
		w.in.Unserved[shard] = w.in.Now.Add(-span(f[1]))
		delete(w.in.Leads, shard)
	case "unready":
		r := w.in.replicaReport(kv.NodeID(metatest.Number(f[1])), shard)
		r.Role, r.Term = string(kv.RoleLeader), 7
	case "lag":
		lead := w.in.leaderReport(shard)
		lead.Followers = []*metapb.FollowerLag{{Node: metatest.Number(f[1]), LagMs: span(f[2]).Milliseconds()}}
	case "empty":
		shard = kv.ShardID(metatest.Number(f[1]))
		w.in.replicaReport(kv.NodeID(metatest.Number(f[0])), shard).AppliedIndex = 0
	case "frozen":
		lead := w.in.Leads[shard]
		lead.FrozenSince = w.in.Now.Add(-span(f[1]))
		w.in.Leads[shard] = lead
	default:
		return false
	}
	return true
}

// A cluster with data needs a backup that is not older than the setting backup_every.
func TestOldBackups(t *testing.T) {
	d := active(t)
	backedUp := func() { d.Must(t, &metapb.Command{Body: &metapb.Command_NoteBackup{NoteBackup: &metapb.NoteBackup{}}}) }
	report := func(after time.Duration, bytes int64) string {
		in := Input{State: d.M.State(), Now: time.UnixMilli(int64(d.Index)).Add(after), Health: map[kv.NodeID]Health{
			2: {Liveness: Alive, Report: &metapb.NodeReport{Node: 2, Replicas: []*metapb.ReplicaReport{{Shard: 2, Bytes: bytes}}}},
		}, Leads: map[kv.ShardID]Lead{2: {Node: 2}}}
		for _, p := range Problems(&in) {
			if p.Code == "backup-old" {
				return p.Summary
			}
		}
		return ""
	}
	if got := report(0, 1); got != "" {
		t.Errorf("without the setting: %q", got)
	}
	config := d.M.State().Config()
	config.BackupEvery = kv.Duration(26 * time.Hour)
	d.Must(t, metatest.Config(meta.ConfigToProto(config)))
	if empty, full := report(0, 0), report(0, 1); empty != "" || full != "there is no backup of this cluster" {
		t.Errorf("never: %q without data, %q with data", empty, full)
	}
	backedUp()
	if soon, late := report(25*time.Hour, 1), report(30*time.Hour, 1); soon != "" || late != "the last backup is 30h old" {
		t.Errorf("%q after 25 hours, %q after 30", soon, late)
	}
}
