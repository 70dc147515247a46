package adapter

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// After an election or a failed append, the library sends one batch in each round trip until the follower has the
// whole log, and only then opens a pipeline. Here those calls mainly find where the two logs match.

// errUsePipeline ends the library's loop. After a success, an error makes it open a pipeline.
var errUsePipeline = errors.New("a pipeline sends the remaining entries")

// A new pipeline may wait for a commit timeout. So the loop goes on for up to shortBacklog small entries, if two round
// trips take at most shortTrips.
const (
	shortBacklog = 128
	shortTrips   = 4 * time.Millisecond
)

// probesAtOnce is how many indexes are tried in one round trip where logs differ. The library tries one. A former
// leader has fewer entries in flight than this.
const probesAtOnce = 32

// findMatch sends an append outside a pipeline. If the follower does not respond, it blocks until it does: the
// library counts failures, and after ten of them waits ten seconds before each attempt.
func (t *transport) findMatch(e wire.Envelope, m *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.fill(m, flow.SmallBytes); err != nil {
		return err
	}
	large := trim(m, flow.SmallBytes) > 2*flow.SmallBytes
	matched := resp.Success // of the previous call in the library's loop
	if matched && (large || t.lastIndex() > m.PrevLogEntry+shortBacklog || wire.Allowance(t.Mesh, e.To.Node) > shortTrips) {
		return errUsePipeline
	}
	if large {
		m.Entries = nil // the follower may refuse them, or have them
	}
	req := t.encodeAppend(e, m)
	data, err := t.call(peer.MethodAppendEntries, e.To, req, t.Links.To(e.To.Node).Timeout())
	if err != nil && matched {
		return errUsePipeline // which paces the attempts at a follower that refuses entries
	}
	if err != nil {
		m.Entries = nil
		if data = t.awaitAnswer(e, m); data == nil {
			return err
		}
	}
	if err := DecodeAppendResponse(data, resp); err != nil {
		return err
	}
	switch match := lastOf(m); {
	case resp.Term > m.Term:
		t.superseded.Store(m.Term)
	case resp.Success:
		// The follower has more if only responses were lost.
		if ahead := min(resp.LastLog, t.lastIndex()); ahead > match {
			match = max(match, t.probe(e, m.Term, ahead, 1))
		}
		if match > 0 {
			m.Entries = endingAt(match)
			t.Replica.Replicated(e.To, m.Term, match, len(req))
		}
	case resp.LastLog >= m.PrevLogEntry && m.PrevLogEntry > 0:
		if match := t.probe(e, m.Term, m.PrevLogEntry-1, probesAtOnce); match > 0 {
			resp.LastLog = match
		}
	}
	return nil
}

// probe sends empty appends for so many indexes, from top downwards. It returns the highest index at which the
// follower's log matches, or 0.
func (t *transport) probe(e wire.Envelope, term, top uint64, count int) (match uint64) {
	var asked []raft.AppendEntriesRequest
	for index := top; index > 0 && len(asked) < count; index-- {
		var entry raft.Log
		if t.Log.GetLog(index, &entry) != nil {
			break
		}
		asked = append(asked, raft.AppendEntriesRequest{Term: term, PrevLogEntry: index, PrevLogTerm: entry.Term})
	}
	if !t.leads(term) { // as in fill
		return 0
	}
	matches := make(chan uint64, len(asked))
	for _, m := range asked {
		t.send(peer.MethodAppendEntries, e.To, EncodeAppend(e, &m), t.answerTimeout(e), func(data []byte, err error) {
			var resp raft.AppendEntriesResponse
			if err == nil && DecodeAppendResponse(data, &resp) == nil && resp.Success {
				matches <- m.PrevLogEntry
			} else {
				matches <- 0
			}
		})
	}
	for range asked {
		select {
		case index := <-matches:
			match = max(match, index)
		case <-t.stop:
			return 0
		}
	}
	return match
}

const (
	answerWaitFirst = 10 * time.Millisecond
	// answerWaitMax ends the wait for a follower that was removed from the shard while
	// it was silent.
	answerWaitMax = 5 * time.Minute
)

// answerTimeout returns the timeout of an append without entries.
func (t *transport) answerTimeout(e wire.Envelope) time.Duration {
	return t.Heartbeat/2 + wire.Allowance(t.Mesh, e.To.Node) + t.Lateness(e.To.Node)
}

// awaitAnswer repeats an append without entries until the follower responds, and returns the response. It returns
// nil when the response is no longer needed.
func (t *transport) awaitAnswer(e wire.Envelope, m *raft.AppendEntriesRequest) []byte {
	req := t.encodeAppend(e, m)
	began := time.Now()
	backoff := task.Backoff{First: answerWaitFirst, Max: t.Heartbeat / 4}
	for time.Since(began) < answerWaitMax {
		if !t.pause(backoff.Next()) || !t.leads(m.Term) {
			return nil
		}
		if data, err := t.call(peer.MethodAppendEntries, e.To, req, t.answerTimeout(e)); err == nil {
			return data
		}
		if waited := time.Since(began); waited >= t.Heartbeat && t.Beats.allowSleep() {
			t.sleep(wire.Beat{Envelope: e, Term: m.Term}, nil, time.After(answerWaitMax-waited))
			backoff.Reset()
		}
	}
	return nil
}

// Error hides errUsePipeline, which is no failure.
func (l leaseLogger) Error(msg string, args ...any) {
	if !slices.Contains(args, any(errUsePipeline)) {
		l.Logger.Error(msg, args...)
	}
}
