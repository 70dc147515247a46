//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestDeadNodeIsOneProblem kills one of five nodes, with many shards. `quorate problems`
// names it in one warning, and nothing else.
func TestDeadNodeIsOneProblem(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Shape{})
	c.WaitBalanced(t, 5, 3)
	wait := func(what string, check func([]string) error) {
		t.Helper()
		harness.Eventually(t, what, func(ctx context.Context) error {
			problems, err := c.Admin().Problems(ctx)
			if err != nil {
				return err
			}
			var lines []string
			for _, p := range problems {
				lines = append(lines, fmt.Sprintf("%s %s: %s", p.Severity, p.Code, p.Summary))
			}
			return check(lines)
		})
	}
	none := func(lines []string) error {
		if len(lines) > 0 {
			return fmt.Errorf("%q", lines)
		}
		return nil
	}
	wait("no problems", none)
	const victim = 2
	if err := c.Kill(victim); err != nil {
		t.Fatal(err)
	}
	name := localcluster.Name(victim)
	wait("one warning, which names the node", func(lines []string) error {
		if len(lines) != 1 || !strings.HasPrefix(lines[0], string(kv.SeverityWarning)+" node-dead: node "+name+" has not reported for ") {
			return fmt.Errorf("%q", lines)
		}
		return nil
	})
	if err := c.Start(victim); err != nil {
		t.Fatal(err)
	}
	wait("no problems again", none)
}
