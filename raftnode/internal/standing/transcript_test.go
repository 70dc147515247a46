package standing

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// world implements Facts.
type world struct {
	voters int
	term   uint64 // in which the replica leads; 0 = it does not
	now    int64  // in seconds
	full   bool   // the logs of its node
}

func (w world) Voters() int           { return w.voters }
func (w world) Leads() (uint64, bool) { return w.term, w.term != 0 }
func (w world) Now() time.Time        { return time.Unix(w.now, 0) }

var kindNames = map[string]Kind{
	"fail": Fail, "stall": Stall, "resume": Resume, "step-aside": StepAside, "lead": Lead, "refuse": Refuse, "accept": Accept,
	"begin-install": BeginInstall, "end-install": EndInstall, "find-cut": FindCut, "append": Append, "append-alone": AppendAlone,
	"halt": Halt, "start": Start, "find-copy": FindCopy, "find-no-copy": FindNoCopy, "miss-state": MissState, "have-state": HaveState,
	"begin-doubt": BeginDoubt, "learn-logs": LearnLogs, "learn-terms": LearnTerms, "drop-own-entries": DropOwnEntries, "settle": Settle,
}

var verdictNames = [...]string{
	Allowed: "yes", Failed: "failed", Stalled: "stalled", Departed: "departed", Follows: "follows", Halted: "halted",
	Stopped: "stopped", CutShort: "cut-short", InDoubt: "in-doubt", Forked: "forked", VotedBefore: "voted-before",
}

// parse reads the arguments of a line into an event, and those of "facts" into the world.
func parse(args []string, w *world) (e Event, err error) {
	for _, arg := range args {
		name, text, _ := strings.Cut(arg, "=")
		first, second, _ := strings.Cut(text, "/")
		n, _ := strconv.ParseUint(first, 10, 32) // 0 for a text
		index, _ := strconv.ParseUint(second, 10, 32)
		switch name {
		case "err":
			e.Err = errors.New(text)
		case "term":
			e.Term = n
		case "doubt":
			e.Doubt = n
		case "at":
			e.Position = Position{n, index}
		case "synced":
			e.Synced = Position{n, index}
		case "time":
			e.Time = time.Unix(int64(n), 0)
		case "voters":
			w.voters = int(n)
		case "leads":
			w.term = n
		case "now":
			w.now = int64(n)
		case "full":
			w.full = n != 0
		default:
			return e, fmt.Errorf("unknown argument %q", arg)
		}
	}
	return e, nil
}

// answer returns the answer to a question of a transcript, "" if there is no such question.
func answer(s *Standing, w world, question string, e Event) string {
	verdicts := map[string]Verdict{
		"send": s.MaySend(), "talk": s.MayTalk(w), "serve": s.MayServe(w), "propose": s.MayPropose(w), "read": s.MayRead(w),
		"apply": s.MayApply(), "take-entries": s.MayAppend(func() bool { return w.full }),
		"campaign": s.MayCampaign(), "campaign-in": s.MayCampaignIn(e.Term),
		"pre-vote": s.MayPreVoteFor(e.Position), "vote": s.MayVoteFor(e.Position, e.Term),
	}
	if v, ok := verdicts[question]; ok {
		return verdictNames[v]
	}
	cut, _ := s.Cut()
	return map[string]string{
		"failure": fmt.Sprint(s.Failure()), "missing-state": fmt.Sprint(s.MissingState()), "lost": fmt.Sprint(cut.Lost),
		"installing": fmt.Sprint(s.Installing()), "knows-floor": fmt.Sprint(s.KnowsFloor(e.Doubt)),
		"refusing-since": fmt.Sprint(max(s.RefusingSince().Unix(), 0)),
	}[question]
}

// A transcript has one step a line: an event, "facts", or a question with "=>" and its answer. A position
// is term/index. An empty line begins with a healthy follower among three voters.
func TestTranscripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		s, w := Standing{}, world{voters: 3}
		for i, line := range strings.Split(string(text), "\n") {
			step, want, asks := strings.Cut(line, " => ")
			words := strings.Fields(step)
			if len(words) == 0 {
				s, w = Standing{}, world{voters: 3}
			}
			if len(words) == 0 || words[0] == "#" {
				continue
			}
			e, err := parse(words[1:], &w)
			kind, isEvent := kindNames[words[0]]
			switch {
			case err != nil:
			case asks:
				if got := answer(&s, w, words[0], e); got != want {
					err = fmt.Errorf("the answer is %q", got)
				}
			case isEvent:
				e.Kind = kind
				s = s.Next(e)
			case words[0] != "facts":
				err = errors.New("unknown step")
			}
			if err != nil {
				t.Errorf("%s:%d: %s: %v", path, i+1, line, err)
			}
		}
	}
}
