package placement

import (
	"context"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	methodSetRule    = "set-rule"
	methodDeleteRule = "delete-rule"
)

// Rules returns the placement rules, by prefix. Callers must not change their slices.
func (c *Control) Rules(ctx context.Context) ([]kv.Rule, error) {
	state := c.fresh(ctx)
	if state.ClusterID() == "" {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "this node has not joined a cluster yet")
	}
	var rules []kv.Rule
	for _, r := range state.Rules() {
		if r.Placement != nil {
			rules = append(rules, meta.RuleFromProto(r))
		}
	}
	return rules, nil
}

// SetRule adds a rule, or replaces the one with its name. The error is CodeConflict if the cluster
// cannot meet it. Copies and leaders move afterwards.
func (c *Control) SetRule(ctx context.Context, rule kv.Rule) error {
	if err := rule.Validate(); err != nil {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%s", err)
	}
	return c.changeRule(ctx, methodSetRule, meta.SetRule(rule).GetSetRule())
}

// DeleteRule deletes a rule. The error is CodeNotFound if there is none.
func (c *Control) DeleteRule(ctx context.Context, name string) error {
	return c.changeRule(ctx, methodDeleteRule, &metapb.SetRule{Name: name})
}

func (c *Control) changeRule(ctx context.Context, method string, rule *metapb.SetRule) error {
	// The meta leader of a cluster that is held at an older level may not know the method.
	if state := c.fresh(ctx); state.ClusterID() != "" && state.Level() < kv.Level3 {
		return meta.ErrRulesNeedLevel
	}
	_, err := c.admin(ctx, &metapb.ControlRequest{Method: method, Rule: rule})
	return err
}

// ruleCommand returns the command that sets or deletes a rule. Older releases would stop at it.
func ruleCommand(in *plan.Input, req *metapb.ControlRequest) (*metapb.Command, error) {
	switch {
	case in.State.Level() < kv.Level3:
		return nil, meta.ErrRulesNeedLevel
	case req.Rule == nil:
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "no rule is given")
	case req.Method == methodDeleteRule:
		return meta.DeleteRule(req.Rule.Name), nil
	}
	return &metapb.Command{Body: &metapb.Command_SetRule{SetRule: req.Rule}}, nil
}
