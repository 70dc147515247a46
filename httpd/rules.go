package httpd

import (
	"bytes"
	"context"
	"net/http"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// ruleBodyMax has room for the longest prefix and the most zones, all in escapes.
const ruleBodyMax = 256 << 10

// RuleKeeper is an Admin that keeps placement rules.
type RuleKeeper interface {
	// Rules returns all rules, by prefix.
	Rules(ctx context.Context) ([]kv.Rule, error)
	// SetRule adds a rule or replaces the one with its name; kv.CodeConflict if it cannot be met.
	SetRule(ctx context.Context, rule kv.Rule) error
	// DeleteRule deletes a rule; kv.CodeNotFound if there is none.
	DeleteRule(ctx context.Context, name string) error
}

// ruleKeeper returns the part of the control plane that keeps rules, for a request without parameters.
func (x controlExchange) ruleKeeper() (RuleKeeper, error) {
	if err := x.plain(); err != nil {
		return nil, err
	}
	keeper, ok := x.s.opts.Admin.(RuleKeeper)
	if !ok {
		return nil, x.refused(kv.CodeUnavailable, "this node has no control plane")
	}
	return keeper, nil
}

// getRules serves GET /v1/rules.
func getRules(x controlExchange) error {
	keeper, err := x.ruleKeeper()
	if err != nil {
		return err
	}
	rules, err := keeper.Rules(x.ctx())
	if err != nil {
		return err
	}
	return x.reply(api.Rules{Rules: api.List(rules, api.RuleOf)})
}

// putRule serves PUT /v1/rules/{id}.
func putRule(x controlExchange) error {
	keeper, err := x.ruleKeeper()
	if err != nil {
		return err
	}
	mt, err := x.mediaType()
	if err != nil {
		return err
	}
	if mt != "application/json" {
		return refusal(codeUnsupportedMedia, "send Content-Type: application/json")
	}
	if err := x.plainBody(); err != nil {
		return err
	}
	body, err := x.readBody(ruleBodyMax)
	if err != nil {
		return err
	}
	rule, err := parseRule(x.match.Vars["id"], body)
	if err != nil {
		return err
	}
	if err := rule.Validate(); err != nil {
		return invalid(err.Error())
	}
	if err := keeper.SetRule(x.ctx(), rule); err != nil {
		return err
	}
	return x.reply(api.RuleOf(&rule))
}

// parseRule reads the body of a rule. It may repeat the name, so that a listed rule can be sent back.
func parseRule(name string, body []byte) (kv.Rule, error) {
	rule := kv.Rule{Name: name}
	r := &reader{data: body}
	zones := func(into *[]string) { r.array(kv.RuleZonesMax, func(int) { *into = append(*into, string(r.str())) }) }
	seen := r.object(fields{"prefix", "prefix_b64", "leader_zones", "zones", "copies", "name"}, func(i int) {
		switch i {
		case 0:
			rule.Prefix = bytes.Clone(r.keyPart(r.str()))
		case 1:
			rule.Prefix = bytes.Clone(r.keyPart(r.base64()))
		case 2:
			zones(&rule.LeaderZones)
		case 3:
			zones(&rule.Zones)
		case 4:
			rule.Copies = int(min(max(r.integer(), -1<<30), 1<<30))
		case 5:
			if string(r.str()) != name {
				r.fail("want the name in the path")
			}
		}
	})
	if prefixes := uint32(1<<0 | 1<<1); seen&prefixes == prefixes {
		r.fail("prefix and prefix_b64 do not go together")
	}
	return rule, r.end()
}

// deleteRule serves DELETE /v1/rules/{id}.
func deleteRule(x controlExchange) error {
	keeper, err := x.ruleKeeper()
	if err != nil {
		return err
	}
	if err := x.noBody(); err != nil {
		return err
	}
	if err := keeper.DeleteRule(x.ctx(), x.match.Vars["id"]); err != nil {
		return err
	}
	x.WriteHeader(http.StatusNoContent)
	return nil
}
