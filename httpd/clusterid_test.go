package httpd

import (
	"context"
	"iter"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

const testFoundedMs = 1_700_000_000_000

// cutAt is a data plane whose shards have reached a version.
type cutAt struct {
	Data
	version kv.Version
}

// Cut returns that version.
func (c cutAt) Cut(context.Context, ...kv.Span) (kv.Version, error) { return c.version, nil }

func newLineageRig(t *testing.T, id string, shardsMs int64) *rig {
	r := newRig(t, func(o *Options) {
		o.Origin = func() (string, int64) { return id, testFoundedMs }
		o.Data = cutAt{o.Data, kv.VersionAt(shardsMs)}
	})
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		mark := kv.Changes{Through: max(w.Since, 1)}
		return watchScript(&kv.Error{Code: kv.CodeDraining}, mark, mark)(ctx, w)
	}
	return r
}

func TestCursorOfAnotherCluster(t *testing.T) {
	before, after := kv.VersionAt(testFoundedMs-1).String(), kv.VersionAt(testFoundedMs+1).String()
	r := newLineageRig(t, "new", testFoundedMs+5)
	for _, c := range []struct {
		query   string
		headers []string
		valid   bool
	}{
		{"since=" + after, nil, true},
		{"since=1", nil, true},
		{"since=" + after, []string{headerCluster, "new"}, true},
		{"cluster=new&since=" + before, nil, true},
		{"cluster=old", nil, true},
		{"since=" + before, nil, false},
		{"", []string{"Last-Event-ID", before}, false},
		{"since=" + after, []string{headerCluster, "old"}, false},
		{"cluster=old&since=" + after, nil, false},
	} {
		a := r.do("GET", "/v1/watch?"+c.query, "", c.headers...)
		if c.valid != (a.status == 200) || !c.valid && !strings.Contains(a.body, `"cursor_expired"`) || a.header.Get(headerCluster) != "new" {
			t.Errorf("%s %v: %d %v %s", c.query, c.headers, a.status, a.header, a.body)
		}
		a = r.want(r.do("GET", "/v1/watch?initial=true&"+c.query, "", c.headers...), 200)
		if fresh := !c.valid || c.query == "cluster=old"; fresh != strings.HasPrefix(a.body, `{"type":"snapshot"}`) {
			t.Errorf("%s %v with initial: %s", c.query, c.headers, a.body)
		}
	}
	r.want(r.do("GET", "/v1/watch?since=1&cluster=", ""), 400)
	r.want(r.do("GET", "/v1/watch?since=1&cluster=a", "", headerCluster, "b"), 400)
	newLineageRig(t, "", 0).want(newLineageRig(t, "", 0).do("GET", "/v1/watch?since=1", ""), 503, "unavailable")

	r = newLineageRig(t, "founded by a clock that was ahead", testFoundedMs-1)
	r.want(r.do("GET", "/v1/watch?since="+before, ""), 200)
}

func TestScanCursorOfAnotherCluster(t *testing.T) {
	r := newLineageRig(t, "new", testFoundedMs+5)
	target := func(snapshotMs int64) string {
		return "/v1/kv?snapshot=true&cursor=" + encodeCursor(&kv.ScanRequest{}, []byte("k"), kv.VersionAt(snapshotMs))
	}
	r.want(r.do("GET", target(testFoundedMs-1), ""), 410, "version_too_old")
	r.want(r.do("GET", target(testFoundedMs+1), ""), 200)
}
