package standing

import (
	"errors"
	"testing"
	"time"
)

// The walk uses one log that has all that was acknowledged, and one term in which a vote may be forgotten.
var (
	complete, short = Position{2, 9}, Position{2, 5}
	errBroken       = errors.New("broken")
)

const forgottenTerm = 3

// condition is one way to be unwell, as the events that lead to it.
type condition []Event

// dimensions lists the conditions that are independent of each other. A replica has one of each, or none.
var dimensions = [][]condition{
	{{{Kind: Fail, Err: errBroken}}},
	{{{Kind: Stall}}, {{Kind: Stall}, {Kind: Stall}, {Kind: Resume}}},
	{{{Kind: StepAside, Term: 4, Time: time.Unix(10, 0)}}},
	{{{Kind: Lead, Term: 4}}},
	{{{Kind: Halt}}},
	{{{Kind: FindNoCopy}}},
	{{{Kind: Refuse, Time: time.Unix(1, 0)}, {Kind: BeginInstall}, {Kind: MissState, Err: errBroken}}}, // forbid nothing
	{
		{{Kind: FindCut, Position: short, Synced: complete}},
		{{Kind: FindCut, Position: short, Synced: complete}, {Kind: AppendAlone, Position: complete}},
	},
	{
		{{Kind: BeginDoubt, Doubt: 1}},
		{{Kind: BeginDoubt, Doubt: 1}, {Kind: LearnLogs, Position: complete}},
		{{Kind: BeginDoubt, Doubt: 1}, {Kind: LearnLogs, Position: complete}, {Kind: Settle, Doubt: 1}},
	},
	{{{Kind: LearnTerms, Term: forgottenTerm, Doubt: 1}}},
}

// eachCombination calls visit with each choice of a condition in every dimension. 0 is none, 1 the first.
func eachCombination(s Standing, choice []int, visit func(Standing, []int)) {
	if len(choice) == len(dimensions) {
		visit(s, choice)
		return
	}
	eachCombination(s, append(choice, 0), visit)
	for i, events := range dimensions[len(choice)] {
		next := s
		for _, e := range events {
			next = next.Next(e)
		}
		eachCombination(next, append(choice, i+1), visit)
	}
}

// TestAllCombinations compares every verdict with the table in the package's comment.
func TestAllCombinations(t *testing.T) {
	var worlds []world
	for i := range 24 {
		worlds = append(worlds, world{voters: 1 + i%2*2, now: int64(i / 2 % 2 * 10), full: i/4%2 == 1, term: []uint64{0, 4, 5}[i/8]})
	}
	eachCombination(Standing{}, nil, func(s Standing, c []int) {
		failed, stalled, left, led, halted, hopeless := c[0] > 0, c[1] > 0, c[2] > 0, c[3] > 0, c[4] > 0, c[5] > 0
		cut, doubt, blind, floor := c[7] == 1, c[8] == 1 || c[8] == 2, c[8] == 1, c[9] > 0
		for _, w := range worlds {
			leads, alone := w.term != 0, w.voters == 1
			forked := doubt && led && !alone
			aside := stalled && !alone || !stalled && (forked || left && w.term == 4 && w.now < 10)
			for _, row := range []struct {
				what    string
				got     Verdict
				refused bool
			}{
				{"send", s.MaySend(), failed || stalled},
				{"talk", s.MayTalk(w), failed || stalled || forked},
				{"serve", s.MayServe(w), aside},
				{"propose", s.MayPropose(w), failed || !leads || aside || halted},
				{"read", s.MayRead(w), failed || aside || halted && leads},
				{"apply", s.MayApply(), failed || halted},
				{"append", s.MayAppend(func() bool { return w.full }), halted && hopeless && w.full},
				{"campaign", s.MayCampaign(), cut || doubt},
				{"campaign in the forgotten term", s.MayCampaignIn(forgottenTerm), cut || doubt || floor},
				{"campaign in the next term", s.MayCampaignIn(forgottenTerm + 1), cut || doubt},
				{"pre-vote for a short log", s.MayPreVoteFor(short), cut || doubt},
				{"pre-vote for a complete log", s.MayPreVoteFor(complete), blind},
				{"vote for a short log", s.MayVoteFor(short, forgottenTerm+1), cut || doubt},
				{"vote for a complete log", s.MayVoteFor(complete, forgottenTerm+1), blind},
				{"vote in the forgotten term", s.MayVoteFor(complete, forgottenTerm), blind || floor},
			} {
				if (row.got != Allowed) != row.refused {
					t.Fatalf("conditions %v, %+v: may it %s? %s", c, w, row.what, verdictNames[row.got])
				}
			}
		}
	})
}

// No event ends a failure, or changes the value that it is applied to.
func TestEveryEventInEveryCombination(t *testing.T) {
	if len(kindNames) != int(Settle)+1 {
		t.Fatal("a kind of event has no name")
	}
	eachCombination(Standing{}, nil, func(s Standing, c []int) {
		cut, _ := s.Cut()
		for name, kind := range kindNames {
			next := s.Next(Event{Kind: kind, Err: errors.New("later"), Term: 7, Doubt: 2, Position: complete})
			if s.Failure() != nil && (next.Failure() != errBroken || next.MaySend() != Failed) {
				t.Fatalf("conditions %v: %s changes the failure", c, name)
			}
			if now, _ := s.Cut(); now != cut {
				t.Fatalf("conditions %v: %s changes the earlier standing", c, name)
			}
		}
	})
}
