//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

// TestHotKey uses one key through all nodes, until hot and problems name it. The key must not reach
// the terminal as it is.
func TestHotKey(t *testing.T) {
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2})
	c.Configure(t, client.ConfigChange{SplitLoad: new(0.5), AutoBalance: new(false)})
	await := func(command string, want *regexp.Regexp) string {
		var out string
		harness.Eventually(t, command, func(ctx context.Context) error {
			for i := range 30 {
				method := []string{http.MethodPut, http.MethodGet}[i%2]
				if _, err := harness.Do(ctx, method, c.Endpoint(1+i%3)+"/v1/kv/stock/%1B[2J", "", time.Minute); err != nil {
					return err
				}
			}
			if out = harness.Run(t, command, "--endpoint", c.Endpoint(2)).Stdout; !want.MatchString(strings.Join(strings.Fields(out), " ")) {
				return fmt.Errorf("it prints %q", out)
			}
			return nil
		})
		return out
	}
	const rate = `[\d.]*[1-9][\d.]*`
	await("hot", regexp.MustCompile(`key 100% `+rate+` `+rate+` 0 .* "stock/\\x1b\[2J" prefix 100% .* stock/$`))
	out := await("problems", regexp.MustCompile(`one key of shard \d+ has .* the key is "stock/\\x1b\[2J"`))
	if n := strings.Count(out, "$ quorate hot"); n != 1 {
		t.Errorf("%d problems for one key:\n%s", n, out)
	}
}
