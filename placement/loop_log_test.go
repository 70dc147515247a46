package placement

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/placement/plan"
)

func TestManyTransfersAreFewLines(t *testing.T) {
	var out strings.Builder
	l := &loop{log: stepLogger{Logger: slog.New(slog.NewTextHandler(&out, nil))}, latest: time.Unix(1000, 0)}
	for range 100 {
		l.logStepLocked(slog.LevelInfo, "step done", plan.Step{Kind: plan.StepTransfer})
	}
	l.latest = l.latest.Add(transferLinesEvery)
	l.logStepLocked(slog.LevelInfo, "step done", plan.Step{Kind: plan.StepTransfer})
	if text := out.String(); strings.Count(text, "\n") != transferLinesMax+1 || !strings.HasSuffix(text, "suppressed=90\n") {
		t.Errorf("logged:\n%s", text)
	}
}
