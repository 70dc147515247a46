package httpd

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// watchMark is how often a stream gets a line at least.
	watchMark = 5 * time.Second
	// watchWait is how long a request for JSON waits for changes if it does not say.
	watchWait = 30 * time.Second
	// watchBufferKept is how large a buffer a watch keeps while there are no changes.
	watchBufferKept = 4 << 10
)

// watchRequest is a watch with the parameters that concern only its form.
type watchRequest struct {
	kv.WatchRequest
	cluster string // that Since is from; "" = not stated
	resumed bool   // Since is from Last-Event-ID
	filter  gateway.Filter
	initial bool          // begin with the state of the ranges
	wait    time.Duration // for one answer; 0 = not given
}

// watchParams takes the parameters of a watch.
func (x *exchange) watchParams() (req watchRequest, err error) {
	q := &x.query
	if req.Spans, err = q.spans(); err != nil {
		return req, err
	}
	since, given := q.take("since")
	if id, sent, err := x.header("Last-Event-Id"); err != nil {
		return req, err
	} else if sent { // by a browser that connects again to the same URL
		since, given, req.resumed = id, true, true
	}
	if given {
		if req.Since, err = kv.ParseVersion(since); err != nil {
			return req, invalid("since: " + err.Error())
		}
	}
	if req.cluster, err = x.claimedCluster(); err != nil {
		return req, err
	}
	if req.KeysOnly, err = q.flag("keys_only"); err != nil {
		return req, err
	}
	if req.Touches, err = q.flag("touches"); err != nil {
		return req, err
	}
	if req.initial, err = q.flag("initial"); err != nil {
		return req, err
	}
	if events, given := q.take("events"); given {
		if events != "delete" || req.initial {
			return req, invalid(`events: can only be "delete", and not with initial`)
		}
		req.filter.Deletes, req.KeysOnly = true, true
	}
	if req.wait, err = q.wait(); err != nil {
		return req, err
	}
	return req, q.done()
}

// wait takes the time that a request waits for changes, 0 if there is none.
func (q *query) wait() (time.Duration, error) {
	text, given := q.take("wait")
	if !given {
		return 0, nil
	}
	wait, err := time.ParseDuration(text)
	if err != nil || wait <= 0 || wait > kv.RequestTimeoutMax {
		return 0, invalid("wait: want a duration like 30s, above 0 and at most " + kv.RequestTimeoutMax.String())
	}
	return wait, nil
}

// watchKeys serves GET /v1/watch: the changes of a range as lines or server-sent events, without an end,
// or the next ones as JSON.
func watchKeys(x *exchange) error {
	req, err := x.watchParams()
	if err != nil {
		return err
	}
	w := watching{lineWriter: lineWriter{x: x, rc: http.NewResponseController(x.w)}, watchRequest: req}
	w.events = x.wantsEvents()
	once := false
	if !w.events {
		preferred := formatNDJSON
		if req.wait > 0 {
			preferred = formatJSON
		}
		f, err := x.accept(preferred, true)
		if err != nil {
			return err
		}
		once = f == formatJSON
	}
	if req.wait > 0 && !once {
		return invalid("wait: a stream has no end; for one answer, accept application/json")
	}
	if once && req.initial {
		return invalid("initial: only streams begin with the state; for JSON, scan the range with snapshot=true and continue from its version")
	}
	if err := x.checkCursor(&req); req.initial && kv.CodeOf(err) == kv.CodeCursorExpired {
		w.Since = 0
	} else if err != nil {
		return err
	}
	if err := x.gate.EnterWatch(); err != nil {
		return err
	}
	if once {
		return x.awaitChanges(req)
	}
	return w.run()
}

// awaitChanges answers with the next changes, or with none when the time is over.
func (x *exchange) awaitChanges(req watchRequest) error {
	got, err := x.gate.NextChanges(req.WatchRequest, req.filter, cmp.Or(req.wait, watchWait))
	if err != nil {
		return err
	}
	b := append(x.buf[:0], `{"events":[`...)
	for i, c := range got.Changes {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(appendChange(b, c, req.KeysOnly), '}')
	}
	b = appendVersion(append(b, ']'), "version", uint64(got.Through))
	x.buf = append(appendWaiting(b, got.Waiting), '}')
	if err := x.gate.HoldAnswer(int64(len(x.buf))); err != nil {
		return err
	}
	x.replyJSON(x.buf)
	return nil
}

// watching is a watch that is written without an end.
type watching struct {
	lineWriter
	watchRequest
	events bool      // as server-sent events
	marked time.Time // when something was written last
	waits  time.Time // since when marks have said that the watch waits; zero = it does not
}

// run writes until the client leaves or does not read for the request's timeout, the node shuts down,
// or there is an error.
func (w *watching) run() error {
	err := error(nil)
	if w.initial && w.Since == 0 {
		err = w.snapshot()
	}
	for err == nil {
		if err = w.follow(); !w.initial || kv.CodeOf(err) != kv.CodeCursorExpired {
			break
		}
		err = w.snapshot()
	}
	x := w.x
	switch {
	case err == nil || errors.Is(err, gateway.ErrLeft):
		return nil
	case x.status == 0:
		return err
	}
	p := asProblem(err, true)
	x.code, x.outcome = p.err.Code, p.err.Outcome
	w.begin(0)
	x.buf = x.appendErrorLine(x.buf, p)
	w.end()
	w.flush()
	return nil
}

// snapshot writes the ranges as they are at one version, and has the watch begin there. The request's own
// deadline may have passed: changes can be lost at any time.
func (w *watching) snapshot() error {
	x := w.x
	x.gate.Renew()
	at, err := x.gate.Cut(w.Spans...)
	if err != nil {
		return err
	}
	for i, s := range w.Spans {
		req := kv.ScanRequest{Start: s.Start, End: s.End, KeysOnly: w.KeysOnly, Limit: streamPageItems, Read: kv.ReadOptions{At: at}}
		if err := w.state(req, i == 0); err != nil {
			return err
		}
	}
	w.Since = at
	w.begin(uint64(at))
	x.buf = append(appendVersion(append(x.buf, `{"type":"synced"`...), "version", uint64(at)), '}')
	w.end()
	if !w.flush() {
		return gateway.ErrLeft
	}
	return nil
}

// state writes a range as it is at one version.
func (w *watching) state(req kv.ScanRequest, first bool) error {
	x := w.x
	defer x.gate.DropAnswer()
	for ; ; first = false {
		page, err := x.gate.StreamPage(req, false)
		if err != nil {
			return err
		}
		if first {
			w.start()
			w.begin(0)
			x.buf = append(x.buf, `{"type":"snapshot"}`...)
			w.end()
		}
		for _, item := range page.Items {
			w.begin(0)
			if x.buf = append(x.buf, `{"type":"put",`...); !w.item(item, w.KeysOnly) {
				return gateway.ErrLeft
			}
			x.buf = append(x.buf, `,"initial":true}`...)
			if w.end(); !w.flushIfFull() {
				return gateway.ErrLeft
			}
		}
		if !page.More {
			return nil
		}
		req.Start = page.Resume
	}
}

// follow writes changes and marks.
func (w *watching) follow() error {
	x := w.x
	answers := x.gate.Watch(w.WatchRequest)
	if w.events && w.resumed && !w.initial {
		answers = withValidCursor(answers)
	}
	for got, err := range answers {
		if err != nil {
			return err
		}
		got = w.filter.Apply(got)
		draining, turned := x.s.gateway.Draining(), w.noteWaiting(got.Waiting != "")
		if x.status == 0 {
			w.start()
		} else if len(got.Changes) == 0 && time.Since(w.marked) < watchMark && !draining && !turned {
			continue
		}
		if x.method == http.MethodHead {
			return nil
		}
		if !w.write(&got) || draining {
			return nil
		}
		if w.events && got.Waiting != "" && time.Since(w.waits) >= eventsPatience {
			return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "this node gets no changes (%s): connect again", got.Waiting)
		}
	}
	return nil
}

// noteWaiting records whether the watch waits for a shard, and reports whether that is news.
func (w *watching) noteWaiting(waits bool) bool {
	if waits != w.waits.IsZero() {
		return false
	}
	if w.waits = (time.Time{}); waits {
		w.waits = time.Now()
	}
	return true
}

// appendWaiting appends why a watch does not advance, unless it does.
func appendWaiting(b []byte, reason string) []byte {
	if reason == "" {
		return b
	}
	return appendString(append(b, `,"waiting":`...), reason)
}

// write writes changes, or a mark if there are none, and reports whether the client is still there.
func (w *watching) write(got *kv.Changes) bool {
	x := w.x
	for i, c := range got.Changes {
		id := c.Item.Version
		more := i+1 < len(got.Changes) && got.Changes[i+1].Item.Version == id
		if more {
			id = 0
		}
		w.begin(id)
		if x.buf = append(x.buf, changeStart(c)...); !w.item(c.Item, w.KeysOnly || c.Deleted || c.Touched) {
			return false
		}
		if x.buf = appendPrevious(x.buf, c); more {
			x.buf = append(x.buf, `,"more":true`...)
		}
		x.buf = append(x.buf, '}')
		if w.end(); !w.flushIfFull() {
			return false
		}
	}
	if len(got.Changes) == 0 {
		w.begin(uint64(got.Through))
		x.buf = appendVersion(append(x.buf, `{"type":"mark"`...), "version", uint64(got.Through))
		x.buf = append(appendWaiting(x.buf, got.Waiting), '}')
		w.end()
	}
	return w.flush()
}

// start sends the header.
func (w *watching) start() {
	if w.x.status != 0 {
		return
	}
	contentType := headerNDJSON
	if w.events {
		contentType = headerEvents
	}
	w.x.w.Header()["X-Accel-Buffering"] = []string{"no"} // or nginx holds lines back until its buffer is full
	w.lineWriter.start(contentType)
	w.x.buf = w.x.buf[:0]
}

// begin begins a line. id is the version at which a client can continue after it, 0 = none.
func (w *watching) begin(id uint64) {
	if !w.events {
		return
	}
	if id != 0 {
		w.x.buf = append(strconv.AppendUint(append(w.x.buf, "id: "...), id, 10), '\n')
	}
	w.x.buf = append(w.x.buf, "data: "...)
}

func (w *watching) end() {
	if w.x.buf = append(w.x.buf, '\n'); w.events {
		w.x.buf = append(w.x.buf, '\n')
	}
}

// flush sends what was written, and reports whether the client is still there.
func (w *watching) flush() bool {
	ok := w.lineWriter.flush()
	if cap(w.x.buf) > watchBufferKept {
		w.x.buf = nil
	}
	w.marked = time.Now()
	return ok
}

// appendChange appends a change as an object without its end.
func appendChange(b []byte, c *kvpb.Change, keysOnly bool) []byte {
	return appendPrevious(appendItemMembers(append(b, changeStart(c)...), c.Item, keysOnly || c.Deleted || c.Touched), c)
}

func changeStart(c *kvpb.Change) string {
	switch {
	case c.Deleted:
		return `{"type":"delete",`
	case c.Touched:
		return `{"type":"touch",`
	}
	return `{"type":"put",`
}

func appendPrevious(b []byte, c *kvpb.Change) []byte {
	if c.Previous == 0 {
		return b
	}
	return appendVersion(b, "previous", c.Previous)
}
