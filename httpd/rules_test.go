package httpd

import (
	"context"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func (a *fakeAdmin) Rules(context.Context) ([]kv.Rule, error) {
	return []kv.Rule{{Name: "eu", Prefix: []byte("eu/"), LeaderZones: []string{"eu"}}}, a.called("rules")
}

func (a *fakeAdmin) SetRule(_ context.Context, r kv.Rule) error { return a.called("set rule %v", r) }

func (a *fakeAdmin) DeleteRule(_ context.Context, name string) error {
	return a.called("delete rule %s", name)
}

func TestRuleBodies(t *testing.T) {
	g := newExampleRig(t)
	const whole = `{"name":"eu","prefix_b64":"/w==","leader_zones":["a"],"zones":["a","b"],"copies":5}`
	if got := g.want(g.as("admin", "PUT", "/v1/rules/eu", whole), 200).body; got != whole && got != whole+"\n" {
		t.Errorf("the answer is %s", got)
	}
	for _, bad := range []string{
		`{}`, `{"prefix":"a","prefix_b64":"/w=="}`, `{"prefix":"a","name":"us"}`, `{"prefix":"a","copies":8}`, `{"prefix":"a","copies":-1}`,
		`{"prefix":"a","zone":["a"]}`, `{"prefix":"a","zones":"a"}`, `{"prefix":"a","zones":["a"],"leader_zones":["b"]}`,
	} {
		g.want(g.as("admin", "PUT", "/v1/rules/eu", bad), 400, "invalid", "not-applied")
	}
	g.want(g.as("admin", "PUT", "/v1/rules/EU", `{"prefix":"a"}`), 400, "invalid", "not-applied")
}
