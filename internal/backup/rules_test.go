package backup

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
)

var (
	ruleEU = client.Rule{Name: "eu", Prefix: "eu/", LeaderZones: []string{"eu"}, Zones: []string{"eu", "us"}, Copies: 3}
	ruleUS = client.Rule{Name: "us", Prefix: "us/\xff", LeaderZones: []string{"us"}}
)

func (c *cluster) setRules(t *testing.T, rules ...client.Rule) {
	t.Helper()
	for _, rule := range rules {
		if err := c.SetRule(t.Context(), rule); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *cluster) wantRules(t *testing.T, want ...client.Rule) {
	t.Helper()
	if got, err := readRules(t.Context(), c.Client); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("rules %+v, %v; want %+v", got, err, want)
	}
}

func TestRulesAreRestored(t *testing.T) {
	from, dir := newCluster(t), t.TempDir()
	from.put(t, "eu/a", "1", client.PutOptions{})
	if b := from.backup(t, t.TempDir()); b.Format != formatKeys {
		t.Errorf("a cluster without rules has a backup of format %d", b.Format)
	}
	from.setRules(t, ruleEU, ruleUS)
	if b := from.backup(t, dir); b.Format != formatRules {
		t.Errorf("a cluster with rules has a backup of format %d", b.Format)
	}
	other := client.Rule{Name: "eu", Prefix: "eu/", Copies: 5}
	for name, c := range map[string]struct {
		order      Order
		have, want []client.Rule
		refused    int
	}{
		"all":      {want: []client.Rule{ruleEU, ruleUS}},
		"prefix":   {order: Order{Prefix: "eu/"}, want: []client.Rule{ruleEU}},
		"again":    {have: []client.Rule{ruleEU}, want: []client.Rule{ruleEU, ruleUS}},
		"kept":     {have: []client.Rule{other}, want: []client.Rule{other, ruleUS}, refused: 1},
		"replaced": {order: Order{Existing: bulk.Replace}, have: []client.Rule{other}, want: []client.Rule{ruleEU, ruleUS}},
	} {
		t.Run(name, func(t *testing.T) {
			to, reported := newCluster(t), 0
			to.setRules(t, c.have...)
			c.order.Refused = func(client.Rule, error) { reported++ }
			got, err := to.restore(t, dir, c.order)
			if want := (Restored{Written: 1, Cluster: 1, Rules: len(c.want) - c.refused, RulesRefused: c.refused}); err != nil || got != want || reported != c.refused {
				t.Errorf("%+v, %v, %d reported; want %+v", got, err, reported, want)
			}
			to.wantRules(t, c.want...)
		})
	}
}

// refusing answers the requests for one path with a problem.
type refusing struct {
	path   string
	status int
	code   kv.Code
}

func (f refusing) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Opaque != f.path {
		return http.DefaultTransport.RoundTrip(r)
	}
	w := httptest.NewRecorder()
	w.WriteHeader(f.status)
	_, _ = w.WriteString(`{"code":"` + string(f.code) + `","retryable":false}`)
	return w.Result(), nil
}

// through returns the cluster with a client that uses a transport.
func (c *cluster) through(t *testing.T, transport http.RoundTripper) *cluster {
	t.Helper()
	other, err := client.New(client.Config{Endpoints: []string{c.url}, Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	return &cluster{Client: other, data: c.data}
}

func TestRefusedRuleLosesNoKeys(t *testing.T) {
	from, to, dir := newCluster(t), newCluster(t), t.TempDir()
	from.put(t, "eu/a", "1", client.PutOptions{})
	from.setRules(t, ruleEU, ruleUS)
	from.backup(t, dir)
	var reported []string
	got, err := to.through(t, refusing{"/v1/rules/eu", http.StatusConflict, kv.CodeConflict}).restore(t, dir, Order{
		Refused: func(rule client.Rule, err error) { reported = append(reported, rule.Name, string(client.CodeOf(err))) },
	})
	if err != nil || got != (Restored{Written: 1, Cluster: 1, Rules: 1, RulesRefused: 1}) || !reflect.DeepEqual(reported, []string{"eu", "conflict"}) {
		t.Errorf("%+v, %v, reported %q", got, err, reported)
	}
	to.wantRules(t, ruleUS)
}

func TestBackupOfAReleaseWithoutRules(t *testing.T) {
	old := newCluster(t).through(t, refusing{"/v1/rules", http.StatusNotFound, "no_route"})
	old.put(t, "a", "1", client.PutOptions{})
	if b := old.backup(t, t.TempDir()); b.Format != formatKeys || b.Keys != 1 {
		t.Errorf("%+v", b.Index)
	}
}

// TestFollowingKeepsRules changes the rules after the base, while no follower runs.
func TestFollowingKeepsRules(t *testing.T) {
	from, dir := newCluster(t), t.TempDir()
	target := from.backup(t, dir).target
	check := func(want ...client.Rule) {
		t.Helper()
		from.put(t, "a", "1", client.PutOptions{})
		stop := from.follow(t, target, Following{})
		from.await(t, target)
		stop()
		to := newCluster(t)
		if _, err := to.restore(t, dir, Order{}); err != nil {
			t.Fatal(err)
		}
		to.wantRules(t, want...)
	}
	from.setRules(t, ruleEU)
	check(ruleEU)
	if err := from.DeleteRule(t.Context(), ruleEU.Name); err != nil {
		t.Fatal(err)
	}
	check()
}

func TestIndexWithRulesPinned(t *testing.T) {
	index := Index{Format: formatRules, Cluster: "c", Version: 7, Rules: []client.Rule{ruleEU, ruleUS}}
	data, err := index.encode()
	if err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "index", formatRules, data)
}
