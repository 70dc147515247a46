package slowlog

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// start returns the logs of two nodes, and the lines that they write.
func start(t *testing.T) (logs []*Log, lines *strings.Builder) {
	net, lines := simnet.New(1), &strings.Builder{}
	t.Cleanup(net.Close)
	nodes := []kv.NodeInfo{{ID: 1, Name: "one"}, {ID: 2, Name: "two"}}
	for _, n := range nodes {
		mesh := net.Node(n.ID)
		s := survey.New(mesh, func() []kv.NodeInfo { return nodes })
		t.Cleanup(s.Close)
		logs = append(logs, New(s, func() time.Duration { return time.Second }, slog.New(slog.NewTextHandler(lines, nil))))
		if err := mesh.Start(); err != nil {
			t.Fatal(err)
		}
	}
	return logs, lines
}

func record(i int) timing.Record {
	return timing.Record{ID: fmt.Sprint("r", i), Started: time.Now(), Key: []byte("private"), Phases: timing.Phases{timing.Sync: time.Second}}
}

func TestMemoryAndLinesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, lines := start(t)
		for i := range 1000 {
			logs[0].Add(record(i))
		}
		time.Sleep(linesEvery)
		logs[0].Add(record(1000))
		text := lines.String()
		if strings.Count(text, "\n") != linesBurst+1 || !strings.Contains(text, "request_id=r1000") || !strings.Contains(text, "phase=sync") ||
			!strings.HasSuffix(text, "unlogged=990\n") || strings.Contains(text, "private") {
			t.Errorf("the log:\n%s", text)
		}
		kept, _ := logs[0].own(t.Context(), timing.Query{})
		if len(kept) != recordsMax || kept[0].ID != "r1000" || kept[recordsMax-1].ID != fmt.Sprint("r", 1001-recordsMax) {
			t.Errorf("%d are kept, from %s to %s", len(kept), kept[len(kept)-1].ID, kept[0].ID)
		}
	})
}

func TestFailedAttemptExplainsItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, _ := start(t)
		logs[0].Add(timing.Record{ID: "a", ServedBy: 1, Phases: timing.Phases{timing.Unanswered: time.Second, timing.Leader: 2 * time.Second}})
		logs[1].AddAttempt(timing.Record{ID: "a", Duration: 2 * time.Second, Phases: timing.Phases{timing.Sync: 2 * time.Second}})
		logs[1].AddAttempt(timing.Record{ID: "a", Duration: time.Millisecond, Phases: timing.Phases{timing.Read: time.Millisecond}})
		got := logs[0].List(t.Context(), timing.Query{Node: 1, Limit: 1}, nil).Requests
		if len(got) != 1 || got[0].ServedBy != 2 || got[0].Phases != (timing.Phases{timing.Sync: 2 * time.Second, timing.Leader: time.Second}) {
			t.Errorf("%+v", got)
		}
	})
}

func TestListMergesNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, _ := start(t)
		began := time.Now()
		for i := range 6 {
			logs[i%2].Add(record(i))
			time.Sleep(time.Second)
		}
		for _, c := range []struct {
			query timing.Query
			show  func(*timing.Record) bool
			want  string
		}{
			{timing.Query{Limit: 3}, nil, "two/r5 one/r4 two/r3"},
			{timing.Query{Node: 2}, nil, "two/r5 two/r3 two/r1"},
			{timing.Query{ID: "r1", Limit: 1}, nil, "two/r1"},
			{timing.Query{Since: began.Add(4 * time.Second)}, nil, "two/r5 one/r4"},
			{timing.Query{Limit: 1}, func(r *timing.Record) bool { return r.ID < "r2" }, "two/r1"},
		} {
			list := logs[0].List(t.Context(), c.query, c.show)
			var got []string
			for _, r := range list.Requests {
				if got = append(got, list.Names[r.Node]+"/"+r.ID); r.Phases.Longest() != timing.Sync || string(r.Key) != "private" {
					t.Errorf("%+v", r)
				}
			}
			if strings.Join(got, " ") != c.want || len(list.Missing) > 0 {
				t.Errorf("%+v: got %s, missing %v", c.query, got, list.Missing)
			}
		}
	})
}
