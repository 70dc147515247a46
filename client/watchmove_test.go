package client

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// watchNodes answers requests without a network, so that tests can run on virtual time.
type watchNodes func(r *http.Request) (status int, cluster string, lines func(io.Writer))

// RoundTrip streams what lines writes.
func (f watchNodes) RoundTrip(r *http.Request) (*http.Response, error) {
	status, cluster, lines := f(r)
	body, w := io.Pipe()
	go func() {
		lines(w)
		w.Close()
	}()
	resp := &http.Response{StatusCode: status, Header: http.Header{}, Body: body, ContentLength: -1}
	if cluster != "" {
		resp.Header.Set(headerCluster, cluster)
	}
	return resp, nil
}

func watchText(text string) func(io.Writer) { return func(w io.Writer) { fmt.Fprintln(w, text) } }

// waitingMarks writes marks of a node that gets no changes, until the client leaves.
func waitingMarks(w io.Writer) {
	for line := `{"type":"mark","version":"10"}`; ; line = `{"type":"mark","version":"10","waiting":"shard 2: timeout"}` {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return
		}
		time.Sleep(5 * time.Second)
	}
}

const unavailableProblem = `{"code":"unavailable","retryable":true}`

// watchAt returns the first n events of a watch, in brief.
func watchAt(t *testing.T, nodes watchNodes, w Watch, n int) (got []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c, err := New(Config{Endpoints: []string{"a:1", "b:1", "c:1"}, Transport: nodes})
		if err != nil {
			t.Fatal(err)
		}
		defer time.Sleep(time.Minute) // virtual: the nodes notice that the client has left
		defer c.Close()
		for e, err := range c.Watch(t.Context(), w) {
			if err != nil {
				got = append(got, string(CodeOf(err)))
				return
			}
			if got = append(got, strings.Join(strings.Fields(fmt.Sprint(e.Type, " ", e.Key, " ", e.Cluster, " ", e.Waiting)), " ")); len(got) == n {
				return
			}
		}
	})
	return got
}

func TestWatchLeavesANodeThatIsCutOff(t *testing.T) {
	var hosts []string
	got := watchAt(t, func(r *http.Request) (int, string, func(io.Writer)) {
		switch hosts = append(hosts, r.Host); {
		case len(hosts) == 1:
			return 200, "", waitingMarks
		case r.Host == hosts[0] || r.URL.Query().Get("since") != "10":
			t.Errorf("after %v: %s", hosts, r.URL)
		case len(hosts) == 2: // on the same side of the partition
			return 503, "", watchText(unavailableProblem)
		}
		return 200, "", watchText(`{"type":"put","key":"k","version":"11"}`)
	}, Watch{}, 4)
	if want := []string{"mark", "mark shard 2: timeout", "mark shard 2: timeout", "put k"}; !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestWatchReportsAnOutage(t *testing.T) {
	requests := 0
	got := watchAt(t, func(*http.Request) (int, string, func(io.Writer)) {
		if requests++; requests == 1 {
			return 200, "one", watchText(`{"type":"mark","version":"10"}`)
		}
		return 503, "", watchText(unavailableProblem)
	}, Watch{}, 2)
	if len(got) != 2 || !strings.HasPrefix(got[1], "mark one node ") || !strings.HasSuffix(got[1], ": unavailable") {
		t.Errorf("got %q", got)
	}
}

// A watch names the cluster of its cursor, also after a node of an earlier release has served it.
func TestWatchNamesItsCluster(t *testing.T) {
	steps := []struct{ claimed, cluster, lines string }{
		{"", "", `{"type":"mark","version":"10"}`},
		{"", "one", `{"type":"mark","version":"11"}`},
		{"one", "", `{"type":"put","key":"a","version":"12"}`},
		{"one", "two", ""}, // it breaks before the snapshot
		{"one", "two", `{"type":"snapshot"}` + "\n" + `{"type":"synced","version":"5"}`},
		{"two", "two", `{"type":"error","error":{"code":"corrupt"}}`},
	}
	got := watchAt(t, func(r *http.Request) (int, string, func(io.Writer)) {
		step := steps[0]
		if steps = steps[1:]; r.Header.Get(headerCluster) != step.claimed || r.URL.Query().Has("cluster") {
			t.Errorf("%s claims the cluster %q, want %q", r.URL, r.Header.Get(headerCluster), step.claimed)
		}
		return 200, step.cluster, watchText(step.lines)
	}, Watch{Initial: true}, 0)
	if want := []string{"mark", "mark one", "put a one", "snapshot two", "synced two", "corrupt"}; !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}
