package client

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// DeleteInSteps starts with steps of deleteStepFirst keys, and sizes the next ones so that they take
// about deleteStepTime. The time depends on the size of the values.
const (
	deleteStepFirst = 256
	deleteStepTime  = time.Second
)

// DeleteInSteps removes all keys of a range of any size, in ascending order; it is not atomic. The range is
// Prefix, or Start and End, and without any of them every key. It returns the number of deleted keys, also with
// an error, after which a second call deletes the rest.
//
// DeletePrefix, DeleteRange and DeleteAll are one request, which must end within the client's timeout.
// DeleteInSteps makes many, so only ctx limits it. After each it calls progress, if that is not nil, with
// the number so far. It lists the keys to divide the range; with a token that may not, it makes one request.
func (c *Client) DeleteInSteps(ctx context.Context, r Range, progress func(deleted int)) (deleted int, err error) {
	rest := Range{Start: r.Start, End: r.End, KeysOnly: true, PageItems: deleteStepFirst}
	if r.Prefix != "" {
		if r.Start != "" || r.End != "" {
			return 0, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "a range has a prefix, or a start and an end, not both")
		}
		rest.Start, rest.End = r.Prefix, string(kv.PrefixEnd([]byte(r.Prefix)))
	}
	for {
		began := time.Now()
		page, err := c.Page(ctx, rest, "")
		if err != nil && !IsDenied(err) {
			return deleted, err
		}
		last := page.Next == "" || len(page.Items) < 2
		var res DeleteResult
		if last && rest.Start == "" && rest.End == "" {
			res, err = c.DeleteAll(ctx)
		} else if last && rest.End == "" {
			res, err = c.DeleteFrom(ctx, rest.Start)
		} else if last {
			res, err = c.DeleteRange(ctx, rest.Start, rest.End)
		} else {
			next := page.Items[len(page.Items)-1].Key
			res, err = c.DeleteRange(ctx, rest.Start, next)
			rest.Start = next
		}
		if err != nil {
			return deleted, err
		}
		if deleted += res.Deleted; progress != nil {
			progress(deleted)
		}
		if last {
			return deleted, nil
		}
		pace := min(float64(deleteStepTime)/float64(max(time.Since(began), 1)), 4)
		rest.PageItems = min(max(int(pace*float64(rest.PageItems)), deleteStepFirst/4), kv.ScanItemsMax)
	}
}
