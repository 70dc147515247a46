package httpd

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/profile"
	"github.com/quorate-db/quorate/kv"
)

// fakeProfile describes its arguments.
func fakeProfile(ctx context.Context, node kv.NodeID, q profile.Query) ([]byte, error) {
	if deadline, _ := ctx.Deadline(); time.Until(deadline) < time.Duration(q.Seconds)*time.Second {
		return nil, kv.Errorf(kv.CodeTimeout, kv.OutcomeNone, "no time to record")
	}
	return fmt.Appendf(nil, "%t %v", node == testNode, q), nil
}

func fakeMetrics(context.Context, kv.NodeID) ([]byte, error) { return []byte("up 1\n"), nil }

func TestProfiles(t *testing.T) {
	r := newRig(t)
	for target, want := range map[string]string{
		"profile":                     "true {profile 30 0 false}",
		"profile?seconds=60&node=two": "false {profile 60 0 false}",
		"heap?gc=1&debug=1":           "true {heap 0 1 true}",
	} {
		if a := r.want(r.do("GET", "/debug/pprof/"+target, ""), 200); a.body != want {
			t.Errorf("%s: %s", target, a.body)
		}
	}
	for target, status := range map[string]int{"cmdline": 404, "heap?node=nine": 404, "profile?seconds=61": 400, "heap?debug=x": 400, "heap?x=1": 400} {
		r.want(r.do("GET", "/debug/pprof/"+target, ""), status)
	}
	if a := r.want(r.do("GET", "/debug/pprof/", ""), 200); !strings.Contains(a.body, "/debug/pprof/goroutine") {
		t.Errorf("the list: %s", a.body)
	}
}
