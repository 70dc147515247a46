package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/quorate-db/quorate/kv/api"
)

// Rule says where the keys under a prefix are kept and led.
type Rule = api.Rule

func rulePath(name string) string { return "/v1/rules/" + url.PathEscape(name) }

// Rules returns the placement rules, by prefix.
func (c *Client) Rules(ctx context.Context) ([]Rule, error) {
	var out api.Rules
	err := c.getJSON(ctx, "/v1/rules", &out)
	return out.Rules, err
}

// SetRule adds a rule, or replaces the whole of the one with its name. A rule that the cluster cannot
// meet is refused with the code "conflict". Copies and leaders move after the call has returned.
func (c *Client) SetRule(ctx context.Context, rule Rule) error {
	body, err := json.Marshal(rule)
	if err != nil {
		return err
	}
	req := request{method: http.MethodPut, target: rulePath(rule.Name), body: body, contentType: "application/json",
		accept: "application/json", control: true, twice: true}
	return c.controlDo(ctx, &req, nil)
}

// DeleteRule deletes a rule. Its keys then follow the enclosing rule, or the settings.
func (c *Client) DeleteRule(ctx context.Context, name string) error {
	return c.control(ctx, http.MethodDelete, rulePath(name), false, nil)
}
