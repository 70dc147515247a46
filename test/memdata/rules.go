package memdata

import (
	"bytes"
	"context"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// Rules returns the rules that were set, by prefix.
func (a *Admin) Rules(context.Context) ([]kv.Rule, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.rules), nil
}

// SetRule keeps a rule. Nothing moves.
func (a *Admin) SetRule(_ context.Context, rule kv.Rule) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rules = append(slices.DeleteFunc(a.rules, func(r kv.Rule) bool { return r.Name == rule.Name }), rule)
	slices.SortFunc(a.rules, func(x, y kv.Rule) int { return bytes.Compare(x.Prefix, y.Prefix) })
	return nil
}

// DeleteRule forgets a rule.
func (a *Admin) DeleteRule(_ context.Context, name string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(a.rules, func(r kv.Rule) bool { return r.Name == name })
	if i < 0 {
		return kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "no rule %q", name)
	}
	a.rules = slices.Delete(a.rules, i, i+1)
	return nil
}
