package client

import (
	"errors"

	"github.com/quorate-db/quorate/kv"
)

// condition is what a write of one key requires of that key.
type condition struct {
	version kv.Version // 0 = any
	absent  bool
}

var errTwoConditions = errors.New("IfUnchanged cannot be combined with IfMatch or IfAbsent")

// conditionOf returns the condition that the options of a write ask for. An item without a version
// is one that Get did not find, so the key must still be absent.
func conditionOf(unchanged *Item, match kv.Version, absent bool) (condition, error) {
	switch {
	case unchanged == nil:
		return condition{version: match, absent: absent}, nil
	case match != 0 || absent:
		return condition{}, &Error{Code: kv.CodeInvalid, Outcome: kv.OutcomeNotApplied, Detail: errTwoConditions.Error(), Cause: errTwoConditions}
	}
	return condition{version: unchanged.Version, absent: unchanged.Version == 0}, nil
}

// require makes the request conditional.
func (r *request) require(unchanged *Item, match kv.Version, absent bool) error {
	c, err := conditionOf(unchanged, match, absent)
	r.ifMatch = etag(c.version)
	if c.absent {
		r.ifNoneMatch = "*"
	}
	return err
}

func etag(v kv.Version) string {
	if v == 0 {
		return ""
	}
	return `"` + v.String() + `"`
}
