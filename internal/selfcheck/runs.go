package selfcheck

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	runsFile   = "runs.json"
	runsFormat = 1
	// runsKept is how many runs of a node its run list lists.
	runsKept = 16
	// A node keeps restarting after restartsMin runs in a row that failed within shortRun.
	restartsMin = 5
	shortRun    = time.Minute
)

// run is the time from one start of a node to its end. Its times are Unix milliseconds, but only
// grow, whatever the clock does.
type run struct {
	ID    uint64 `json:"id,string"`
	Began int64  `json:"began"`
	Tick  int64  `json:"tick"` // rises every few seconds; on disk before another node learns it
}

// advance raises the tick, at least to atLeast. The run has lasted for age. That counts too, because the
// clock may be behind the run's beginning, and the run would then seem short for ever.
func (r *run) advance(atLeast int64, age time.Duration) {
	r.Tick = max(r.Tick+1, atLeast, r.Began+age.Milliseconds())
}

// runList is the history of a data directory. Other nodes remember the latest run and tick that
// they have heard of. A copy of the directory lacks what the original did after it was made, and so
// they can tell the two apart (protocols.md rule 24: old copies do not vote).
type runList struct {
	Runs []run `json:"runs"` // the oldest first
	// Since is the tick from which Runs is complete. Nothing is claimed about earlier ones.
	Since int64 `json:"since,omitempty"`
}

// current returns the latest run.
func (l *runList) current() run { return l.Runs[len(l.Runs)-1] }

func (l *runList) equal(other runList) bool {
	return l.Since == other.Since && slices.Equal(l.Runs, other.Runs)
}

// includes reports whether the directory has been through a tick of a run.
func (l *runList) includes(seen run) bool {
	return seen.Tick < l.Since || slices.ContainsFunc(l.Runs, func(r run) bool { return r.ID == seen.ID && r.Tick >= seen.Tick })
}

// runsRecord is the content of runsFile.
type runsRecord struct {
	Format int `json:"format"`
	runList
	Peers map[kv.NodeID]run `json:"peers,omitempty"` // the latest that was heard of each
	// Doubt: the directory may be an old copy, and its replicas have not all caught up yet.
	Doubt bool `json:"doubt,omitempty"`
	// Stopped: the latest run ended on request. Failures counts the short runs in a row that did
	// not, and FailingSince is when the first of them began.
	Stopped      bool  `json:"stopped,omitempty"`
	Failures     int   `json:"failures,omitempty"`
	FailingSince int64 `json:"failing_since,omitempty"`
}

// readRuns reads the record. Without a file, the directory has no past; with a damaged one, its
// past is unknown, and it may be an old copy.
func readRuns(fsys engine.FS, path string, nowMs int64, log *slog.Logger) runsRecord {
	var record runsRecord
	data, err := reread.ReadFile(fsys, path)
	if err == nil {
		if err = json.Unmarshal(data, &record); err == nil && record.Format != runsFormat {
			err = kv.UnknownFormat(path, record.Format, runsFormat)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the list of this node's runs; beginning a new one", "file", path, "err", err)
		record = runsRecord{runList: runList{Since: nowMs}, Doubt: true}
	}
	record.Format = runsFormat
	if record.Peers == nil {
		record.Peers = map[kv.NodeID]run{}
	}
	return record
}

// begin adds a run.
func (r *runsRecord) begin(nowMs int64) {
	if len(r.Runs) > 0 {
		last := r.current()
		nowMs = max(nowMs, last.Tick+1)
		switch {
		case r.Stopped || last.Tick-last.Began >= shortRun.Milliseconds():
			r.Failures = 0
		case r.Failures == 0 || nowMs-last.Tick > 10*shortRun.Milliseconds(): // supervisors wait for up to five minutes
			r.Failures, r.FailingSince = 1, last.Began
		default:
			r.Failures++
		}
	}
	r.Stopped = false
	r.Runs = append(r.Runs, run{ID: rand.Uint64(), Began: nowMs, Tick: nowMs})
	if len(r.Runs) > runsKept {
		r.Doubt = r.Doubt || r.aloneSince(r.Runs[0].Began)
		r.Since = max(r.Since, r.Runs[0].Tick+1)
		r.Runs = r.Runs[1:]
	}
}

// aloneSince reports whether the node knows others, and has heard of none since a time. Then none could
// have objected to the runs since, and dropping them would make an old copy look current.
func (r *runsRecord) aloneSince(ms int64) bool {
	for _, p := range r.Peers {
		if p.Tick >= ms {
			return false
		}
	}
	return len(r.Peers) > 0
}

// restarting returns for how long the node has kept restarting, zero if it has not.
func (r *runsRecord) restarting() time.Duration {
	now := r.current()
	if r.Failures < restartsMin || now.Tick-now.Began >= shortRun.Milliseconds() {
		return 0
	}
	// Only a further failure makes it longer, so a node that has recovered keeps its replicas.
	return time.Duration(now.Began-r.FailingSince) * time.Millisecond
}
