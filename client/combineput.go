package client

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// combinePutBytes is the size of key and value up to which combining puts pays.
const combinePutBytes = 1 << 10

// putCombined is a Put without options that may share a batch with others.
func (c *Client) putCombined(ctx context.Context, key string, value []byte) (PutResult, error) {
	alone := func(ctx context.Context) (PutResult, error) { return c.put(ctx, key, value, PutOptions{}) }
	if c.cfg.Retry.Attempts == 1 || Fence(ctx) != "" {
		return alone(ctx)
	}
	lanes, deadline := c.lanesFor(ctx, key)
	if lanes == nil || !c.routes.table.Load().batchesServed {
		return by(ctx, deadline, alone)
	}
	// It is a copy, because the batch may outlast a call that is cancelled.
	op := append(make([]byte, 0, 64+2*(len(key)+len(value))), `{"op":"put","key_b64":"`...)
	op = append(base64.StdEncoding.AppendEncode(op, []byte(key)), `","value_b64":"`...)
	op = append(base64.StdEncoding.AppendEncode(op, value), `"}`...)
	return lanes.puts.call(ctx, &member[PutResult]{key: key, write: op, deadline: deadline}, c.sendPuts, alone)
}

// sendPuts sends puts as a batch. One that fails goes alone only if it was certainly not applied.
// Otherwise the whole batch is sent again, under its idempotency key (invariant 1). That ends at the
// earliest deadline, so that no put is sent after its own.
func (c *Client) sendPuts(members []*member[PutResult], _ time.Duration) bool {
	body := append(make([]byte, 0, len(members)*(len(members[0].write)+16)), `{"ops":[`...)
	for _, m := range members {
		body = append(append(body, m.write...), ',')
	}
	req := request{
		method: http.MethodPost, target: "/v1/batch", contentType: "application/json", body: append(body[:len(body)-1], "]}"...),
		key: members[0].key, route: true, parts: func(resp *response) *Error { return answerPuts(members, resp) },
	}
	ctx, cancel := context.WithDeadline(context.WithValue(context.Background(), underWay{}, true), earliest(members))
	defer cancel()
	resp, err := c.do(ctx, &req)
	var e *Error
	if !errors.As(err, &e) {
		return resp.shard != 0 // without one shard, the map is out of date
	}
	if e.Attempts <= 1 && e.Outcome == kv.OutcomeNotApplied {
		return overloaded(members, e)
	}
	for _, m := range members {
		if !m.answered {
			own := *e // it may be the verdict on another put
			own.IdempotencyKey = ""
			own.Code, own.Outcome, own.Retryable = kv.CodeOutcomeUnknown, kv.OutcomeUnknown, true
			m.answered, m.err = true, &own
		}
	}
	return false
}

// answerPuts answers the puts that were applied. Of the others, it returns the error that leaves
// most open.
func answerPuts(members []*member[PutResult], resp *response) (worst *Error) {
	var body struct {
		Results []wireOpResult `json:"results"`
	}
	if err := decodeBody(resp, &body); err != nil || len(body.Results) != len(members) {
		detail := fmt.Sprintf("unexpected answer: %d results for %d puts", len(body.Results), len(members))
		return &Error{Code: kv.CodeInternal, Outcome: kv.OutcomeUnknown, Status: resp.status, Detail: detail, Cause: err}
	}
	for i, m := range members {
		switch r := &body.Results[i]; {
		case m.answered:
		case r.Code == "":
			m.answered = true
			m.result = PutResult{Version: kv.Version(r.Version), Created: r.Created, Replayed: r.Replayed, Served: resp.served()}
		default:
			e := r.toError(r.Status, false)
			if worst == nil || worst.Outcome == kv.OutcomeNotApplied && (e.Outcome != kv.OutcomeNotApplied || e.Retryable) {
				worst = e
			}
		}
	}
	return worst
}
