package httpd

import (
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// adminRead checks a request that reads from the control plane. Call it after taking all parameters.
func (x controlExchange) adminRead() (Admin, error) {
	if err := x.plain(); err != nil {
		return nil, err
	}
	return x.admin()
}

func getProblems(x controlExchange) error {
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	problems, err := admin.Problems(x.ctx())
	if err != nil {
		return err
	}
	out := api.Problems{Problems: api.List(problems, api.ProblemOf)}
	x.nameHotKeys(out.Problems)
	return x.reply(out)
}

func getOperations(x controlExchange) error {
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	operations, err := admin.Operations(x.ctx())
	if err != nil {
		return err
	}
	return x.reply(api.Operations{Operations: api.List(operations, api.OperationOf)})
}

func getOperation(x controlExchange) error {
	id, err := x.pathNumber("operation")
	if err != nil {
		return err
	}
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	o, err := admin.Operation(x.ctx(), id)
	if err != nil {
		return err
	}
	return x.reply(api.OperationOf(&o))
}

func cancelOperation(x controlExchange) error {
	id, err := x.pathNumber("operation")
	if err != nil {
		return err
	}
	admin, err := x.change()
	if err != nil {
		return err
	}
	o, err := admin.Cancel(x.ctx(), id)
	if err != nil {
		return err
	}
	return x.reply(api.OperationOf(&o))
}

// eventsPoll is how often a waiting request looks for new events. They come into
// the log about once a second.
const eventsPoll = 250 * time.Millisecond

// answerMargin is the part of a request's time that is left for the answer.
const answerMargin = 500 * time.Millisecond

// getEvents serves events after a sequence number; with wait it holds the request
// until there are some.
func getEvents(x controlExchange) error {
	var after uint64
	var err error
	if v, ok := x.query.take("after"); ok {
		if after, err = strconv.ParseUint(v, 10, 64); err != nil {
			return invalid("query: after: want the sequence number of an event")
		}
	}
	limit := kv.EventsDefault
	if v, ok := x.query.take("limit"); ok {
		if limit, err = strconv.Atoi(v); err != nil || limit < 1 || limit > kv.EventsMax {
			return invalid("query: limit: want a number from 1 to " + strconv.Itoa(kv.EventsMax))
		}
	}
	var wait time.Duration
	if v, ok := x.query.take("wait"); ok {
		if wait, err = time.ParseDuration(v); err != nil || wait < 0 || wait > kv.RequestTimeoutMax {
			return invalid("query: wait: want a duration like 5s, at most " + kv.RequestTimeoutMax.String())
		}
	}
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	events, err := x.awaitEvents(admin, after, limit, wait)
	if err != nil {
		return err
	}
	out := api.Events{Events: api.List(events, api.EventOf), Next: after}
	if n := len(events); n > 0 {
		out.Next = events[n-1].Seq
	}
	return x.reply(out)
}

// awaitEvents looks until there are events, the wait is over, or the server stops.
// A waiting request counts as a stream, so that it does not block others.
func (x controlExchange) awaitEvents(admin Admin, after uint64, limit int, wait time.Duration) ([]kv.Event, error) {
	events, err := admin.Events(x.ctx(), after, limit)
	if err != nil || len(events) > 0 || wait == 0 {
		return events, err
	}
	if !x.gate.EnterStream() {
		return nil, refusal(kv.CodeOverloaded, "too many requests wait at this node")
	}
	timeout := x.gate.Timeout()
	end := time.NewTimer(min(wait, timeout-min(answerMargin, timeout/2)))
	defer end.Stop()
	tick := time.NewTicker(eventsPoll)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-end.C:
			return nil, nil
		case <-x.s.gateway.Drained():
			return nil, nil
		case <-x.ctx().Done():
			return nil, x.ctx().Err()
		}
		if err := x.gate.StillAllowed(); err != nil {
			return nil, err
		}
		if events, err = admin.Events(x.ctx(), after, limit); err != nil || len(events) > 0 {
			return events, err
		}
	}
}

// noteBackup serves POST /v1/backups.
func noteBackup(x controlExchange) error {
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	if err := x.noBody(); err != nil {
		return err
	}
	if err := admin.NoteBackup(x.ctx()); err != nil {
		return err
	}
	x.WriteHeader(http.StatusNoContent)
	return nil
}
