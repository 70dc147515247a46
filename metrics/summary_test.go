package metrics

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

// withShards returns the metrics of a node that holds all shards of a cluster, and a snapshot that the
// test may change. Each shard has 10 keys and 100 bytes, has served 7 reads, and is led here if its id is even.
func withShards(first kv.ShardID, n int) (*Metrics, *Snapshot) {
	m, snap := New(Options{}), &Snapshot{}
	for id := first; id < first+kv.ShardID(n); id++ {
		snap.Shards = append(snap.Shards, id)
		snap.Replicas = append(snap.Replicas, Replica{
			Status: kv.ReplicaStatus{ID: server(id), LeaderReady: id%2 == 0}, Keys: 10, Bytes: 100, Reads: 7,
		})
		m.Applied(server(id), 5, 0)
	}
	m.Watch(func() Snapshot { return *snap })
	return m, snap
}

func scrapeSummary(m *Metrics) string {
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics?summary=true", nil))
	return w.Body.String()
}

func wantLines(t *testing.T, text string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(text, "\n"+line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
}

func TestSummaryDoesNotGrowWithShards(t *testing.T) {
	few, _ := withShards(kv.FirstDataShard, 40)
	many, snap := withShards(kv.FirstDataShard, 1000)
	if a, b := strings.Count(scrapeSummary(few), "shard="), strings.Count(scrapeSummary(many), "shard="); a != b {
		t.Errorf("%d series with 40 shards, %d with 1000", a, b)
	}
	snap.Replicas[500].Bytes, snap.Replicas[600].Frozen = 900, true
	for i := 700; i <= 700+flaggedMax; i++ {
		snap.Replicas[i].Status.Failure = "damaged"
	}
	wantLines(t, scrapeSummary(many),
		`quorate_shard_keys{shard="33"} 10`, `quorate_shard_applied_entries_total{shard="33"} 5`,
		`quorate_shard_leader{shard="other"} 484`, `quorate_shard_keys{shard="other"} 4840`,
		`quorate_shard_applied_entries_total{shard="other"} 4840`,
		`quorate_shard_bytes{shard="502"} 900`, `quorate_shard_bytes{shard="other"} 96700`,
		`quorate_shard_frozen{shard="602"} 1`, `quorate_shard_frozen{shard="other"} 0`,
		`quorate_shard_failed{shard="702"} 1`, `quorate_shard_failed{shard="other"} 1`)
	if got := series(t, many)["quorate_shard_applied_entries_total{shard=500}"]; got != 5 {
		t.Errorf("the full scrape has %v entries for shard 500", got)
	}
}

// A counter that fell would look like a restart, and its whole value like new load.
func TestSummaryCountersSurviveMoves(t *testing.T) {
	m, snap := withShards(kv.FirstDataShard, namedMax+10)
	wantLines(t, scrapeSummary(m), `quorate_shard_served_reads_total{shard="other"} 70`)
	snap.Replicas = snap.Replicas[:namedMax+1]
	snap.Replicas[namedMax].Reads++
	wantLines(t, scrapeSummary(m),
		`quorate_shard_served_reads_total{shard="other"} 71`, `quorate_shard_applied_entries_total{shard="other"} 50`)
}

// All nodes name the same shards, whichever they hold.
func TestSummaryNamesTheOldestShardsOfTheCluster(t *testing.T) {
	m, snap := withShards(1000, 100)
	snap.Replicas = snap.Replicas[namedMax-1:]
	text := scrapeSummary(m)
	wantLines(t, text, `quorate_shard_term{shard="1031"} 0`)
	if n := strings.Count(text, "quorate_shard_term{"); n != 1 {
		t.Errorf("%d shards are named", n)
	}
}
