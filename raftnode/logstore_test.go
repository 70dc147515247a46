package raftnode

import (
	"errors"
	"fmt"
	"testing"

	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

// brokenStable is a log whose stable values cannot be stored.
type brokenStable struct{ LogStore }

var errBrokenStable = errors.New("the disk fails")

func (brokenStable) SetUint64([]byte, uint64) error { return errBrokenStable }

var _ raftlog.ReplicaStore = brokenStable{}

// The library panics if its term cannot be stored, even while it starts. The replica must fail in
// order instead.
func TestTermThatCannotBeStoredIsNoPanic(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		r := c.leader()
		s := newLogStore(r, brokenStable{r.store.inner})
		if err := errors.Join(s.SetUint64(adapter.KeyLastVoteTerm, 7), s.Set(adapter.KeyLastVoteCand, []byte("a"))); !errors.Is(err, errBrokenStable) {
			t.Fatalf("a vote that cannot be stored: %v", err)
		}
		if err := s.SetUint64(adapter.KeyCurrentTerm, 7); err != nil {
			t.Fatalf("the term: %v", err)
		}
		if r.Status().Failure == "" || !r.standing.mute() {
			t.Fatal("the replica still runs")
		}
		s.guarded.Wait()
	})
}

// TestHalfStoredVote: the process ends after the library has stored the term of a vote, and before it has
// stored the candidate. The candidate of the vote before must not count for the new term.
func TestHalfStoredVote(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		s := c.leader().store
		vote := func(term uint64, candidate string) {
			if err := errors.Join(s.SetUint64(adapter.KeyLastVoteTerm, term), s.Set(adapter.KeyLastVoteCand, []byte(candidate))); err != nil {
				t.Fatal(err)
			}
		}
		stored := func() string {
			term, err := s.GetUint64(adapter.KeyLastVoteTerm)
			candidate, err2 := s.Get(adapter.KeyLastVoteCand)
			return fmt.Sprintf("term %d: %s, %v", term, candidate, errors.Join(err, err2))
		}
		vote(6, "earlier")
		before := stored()
		if err := s.SetUint64(adapter.KeyLastVoteTerm, 7); err != nil || stored() != before {
			t.Errorf("%s instead of %s, %v", stored(), before, err)
		}
		if vote(7, "later"); stored() != "term 7: later, <nil>" {
			t.Errorf("stored %s", stored())
		}
	})
}
