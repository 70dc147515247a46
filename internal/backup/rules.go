package backup

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
)

// readRules returns the placement rules of a cluster, nil if it has none.
func readRules(ctx context.Context, c *client.Client) (rules []client.Rule, err error) {
	err = bulk.Patiently(ctx, func() error {
		rules, err = c.Rules(ctx)
		return err
	})
	switch {
	case client.CodeOf(err) == "no_route": // a node of a release without rules
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the placement rules: %w", err)
	case len(rules) == 0:
		return nil, nil
	}
	return rules, nil
}

// restoreRules sets the rules for the keys that are restored. It runs before they are written, so that
// the cluster can begin to place them. A rule that is refused does not hold up the keys.
func (r *restorer) restoreRules(ctx context.Context, c *client.Client) error {
	rules := slices.DeleteFunc(slices.Clone(r.rules), func(rule client.Rule) bool { return !strings.HasPrefix(rule.Prefix, r.order.Prefix) })
	if len(rules) == 0 {
		return nil
	}
	existing, err := readRules(ctx, c)
	for _, rule := range rules {
		refused := err
		if refused == nil {
			refused = r.restoreRule(ctx, c, rule, existing)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if refused == nil {
			r.rulesSet++
			continue
		}
		r.rulesRefused++
		if r.order.Refused != nil {
			r.order.Refused(rule, refused)
		}
	}
	return nil
}

// restoreRule sets one rule. Only Replace changes a rule that the cluster has.
func (r *restorer) restoreRule(ctx context.Context, c *client.Client, rule client.Rule, existing []client.Rule) error {
	for _, have := range existing {
		switch {
		case reflect.DeepEqual(have, rule):
			return nil
		case have.Name == rule.Name && r.order.Existing != bulk.Replace:
			return fmt.Errorf("the cluster has a different rule %q, which stays", have.Name)
		}
	}
	return bulk.Patiently(ctx, func() error { return c.SetRule(ctx, rule) })
}
