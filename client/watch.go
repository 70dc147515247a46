package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"net/http"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// After watchSilence without a byte, a watch goes to another node. Nodes send a mark every 5 to 6 s, but may
// need stateSilence for a page of the state.
const (
	watchSilence = 7 * time.Second
	stateSilence = 15 * time.Second
)

// watchPatience is how long a watch that is not current stays quiet between two marks that say so, and
// between two attempts to find a node that is.
const watchPatience = 5 * time.Second

// headerCluster names the cluster that a version is from. Nodes of earlier releases ignore it.
const headerCluster = "Quorate-Cluster"

// Watch says what to watch: Keys, and the keys with Prefix or any of Prefixes, or else [Start, End).
type Watch struct {
	Keys       []string
	Prefix     string
	Prefixes   []string
	Start, End string     // End "" = no bound
	Since      kv.Version // changes above it; 0 = those made from now on
	KeysOnly   bool
	Touches    bool // also EventTouch
	// DeletesOnly leaves out all other changes. It does not go with Initial.
	DeletesOnly bool
	// Initial begins with the state of the range, unless the changes above Since are still kept.
	// EventSnapshot comes first, then EventPut with Initial for each key, then EventSynced. If the
	// changes are lost later, the state comes again.
	Initial bool
	// Cluster is WatchEvent.Cluster of the event that Since is from. Another cluster treats Since as
	// expired. If it is "", a cluster recognises only versions from before its founding.
	Cluster string
}

// WatchEventType is what a WatchEvent reports.
type WatchEventType string

const (
	EventPut    WatchEventType = "put"
	EventDelete WatchEventType = "delete"
	// EventTouch is a change of Expires alone. The key still has the version Previous. It may come
	// a few seconds later than other changes.
	EventTouch WatchEventType = "touch"
	// EventMark has only a version: no change at or below it will follow. It comes first, and then
	// every few seconds without changes.
	EventMark WatchEventType = "mark"
	// EventSnapshot and EventSynced enclose the state of the range; see Watch.Initial.
	EventSnapshot WatchEventType = "snapshot"
	EventSynced   WatchEventType = "synced"
)

// WatchEvent is a change of one key, or a mark. To continue later, store the Version of the latest
// event without More or Initial and its Cluster, and pass them as Watch.Since and Watch.Cluster.
type WatchEvent struct {
	Type     WatchEventType
	Item                // of a deletion, only Key and Version
	Previous kv.Version // the version that was replaced; 0 = the key did not exist
	More     bool       // another change of the same transaction follows
	Initial  bool       // not a change, but a part of the state
	Waiting  string     // of a mark: why the watch is not current, "" if it is
	Cluster  string     // the id of the cluster; "" if only nodes of earlier releases have answered
}

// Watch iterates over the changes of a range, over all shards, in the order of their versions. Each
// comes once: if the node fails or is cut off, or the connection breaks, Watch continues at another
// node. While no node can serve it, marks with Waiting say so. It ends with an error when ctx ends, and
// when a node refuses the watch. kv.CodeCursorExpired means that changes above Since are no longer
// kept, or that the cluster is another one than before; read the range again.
func (c *Client) Watch(ctx context.Context, w Watch) iter.Seq2[WatchEvent, error] {
	return func(yield func(WatchEvent, error) bool) {
		s := watching{c: c, watch: w, yield: yield}
		for tries := 0; ; tries++ {
			before := s.lines
			s.once(ctx)
			if s.stopped {
				return
			}
			if s.lines > before {
				tries = 0
			}
			if !s.err.Retryable || ctx.Err() != nil {
				yield(WatchEvent{}, s.err)
				return
			}
			if !s.reportOutage() {
				return
			}
			if err := c.sleep(ctx, max(c.cfg.Retry.backoff(tries+1), spread(s.err.RetryAfter))); err != nil {
				s.err.Cause = err
				yield(WatchEvent{}, s.err)
				return
			}
		}
	}
}

// watching is a watch over several connections.
type watching struct {
	c       *Client
	watch   Watch // Since is where the next connection begins
	yield   func(WatchEvent, error) bool
	avoid   *endpoint
	lines   int
	part    WatchEvent // the latest event, if others of its version are missing
	before  WatchEvent // part when the connection began
	heard   time.Time  // when the caller last got an event
	stopped bool       // by the caller
	err     *Error
}

// watchStream is the open response of one node.
type watchStream struct {
	ep      *endpoint
	req     *request
	ctx     context.Context // ends with the stream
	cancel  context.CancelFunc
	silence *time.Timer // calls cancel
	inState bool        // between EventSnapshot and EventSynced
	use     connUse
	body    io.ReadCloser
	lines   *json.Decoder
	cluster string
}

// Read reads the body. Silence counts only in here, because the caller and the link may be slow.
func (w *watchStream) Read(p []byte) (int, error) {
	limit := watchSilence
	if w.inState {
		limit = stateSilence
	}
	w.silence.Reset(limit)
	defer w.silence.Stop()
	return w.body.Read(p)
}

func (w *watchStream) close() {
	w.silence.Stop()
	w.cancel()
	if w.body != nil {
		w.body.Close()
	}
}

// once watches until no node serves the watch, and sets err unless the caller has stopped. If the node
// waits for a shard, that may be its own fault. So once tries other nodes, and keeps the stream until one
// of them answers.
func (s *watching) once(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.c.life, cancel)()
	stream := s.open(ctx, s.c.endpoints.pick(time.Now(), s.avoid))
	if stream == nil {
		return
	}
	defer func() { stream.close() }()
	for tried := (time.Time{}); ; {
		e, ok := s.next(stream)
		if !ok {
			return
		}
		if !s.take(e) {
			s.stopped = true
			return
		}
		if e.Waiting == "" || time.Since(tried) < watchPatience {
			continue
		}
		s.c.transport.reconnect(stream.ep, &stream.use, false)
		if ep := s.c.endpoints.pick(time.Now(), stream.ep); ep != stream.ep || s.c.transport.dialer.several(ep.host) {
			if other := s.open(ctx, ep); other != nil {
				stream.close()
				stream = other
			}
		}
		tried = time.Now()
	}
}

// open begins the watch at a node. If that fails, it sets err and returns nil.
func (s *watching) open(ctx context.Context, ep *endpoint) *watchStream {
	req := request{method: http.MethodGet, target: s.target(), read: true, accept: "application/x-ndjson"}
	if s.c.closed.Load() {
		s.err = s.c.refusal(&req, kv.CodeUnavailable, errClosed.Error(), errClosed)
		return nil
	}
	limit := s.c.cfg.Timeout / 4
	if s.c.cfg.Transport != nil { // it may be able to serve nothing but the stream, and a watch changes nothing
		limit = 0
	}
	if s.err = s.c.address(ctx, &req, limit); s.err != nil {
		return nil
	}
	w := &watchStream{ep: ep, req: &req}
	w.ctx, w.cancel = context.WithCancel(s.c.transport.trace(ctx, &w.use))
	w.silence = time.AfterFunc(s.c.cfg.Timeout, func() {
		ep.failed(time.Now(), watchSilence)
		s.c.transport.reconnect(ep, &w.use, true)
		w.cancel()
	})
	s.avoid = ep
	r := s.c.transport.build(w.ctx, ep, &req, s.c.cfg.Timeout)
	if s.watch.Since != 0 && s.watch.Cluster != "" {
		r.Header.Set(headerCluster, s.watch.Cluster)
	}
	answer, err := s.c.transport.rt.RoundTrip(r)
	if err != nil {
		s.fail(w.ctx, ep, err)
		w.close()
		return nil
	}
	w.body = answer.Body
	if req.cluster == "" || answer.StatusCode != http.StatusOK {
		s.c.noteClaim(ep, claim{cluster: answer.Header.Get(headerCluster)})
	}
	if answer.StatusCode != http.StatusOK {
		resp := responseFrom(answer)
		resp.body, _ = readBody(answer, s.c.cfg.ResponseBytesMax) // if it breaks off, the status counts
		s.err = decodeProblem(resp.status, resp.body, true)
		s.err.RetryAfter, s.err.Endpoint, s.err.Attempts = resp.retryAfter, ep.host, 1
		s.err.Retryable = s.c.misaddressed(&req, ep, s.err) || s.err.Retryable
		w.close()
		s.c.transport.reconnect(ep, &w.use, false)
		return nil
	}
	ep.works()
	s.before = s.part
	w.lines, w.cluster = json.NewDecoder(w), answer.Header.Get(headerCluster)
	return w
}

// next returns the next event of a stream. If there is none, it sets err.
func (s *watching) next(w *watchStream) (WatchEvent, bool) {
	var line wireEvent
	err := w.lines.Decode(&line)
	w.inState = line.Type == EventSnapshot || line.Initial
	if s.avoid = w.ep; err != nil {
		s.fail(w.ctx, w.ep, err)
		return WatchEvent{}, false
	}
	if line.Error != nil {
		s.err = line.Error.toError(http.StatusOK, true)
		s.err.Version, s.err.Endpoint, s.err.Attempts = kv.Version(line.Error.Version), w.ep.host, 1
		s.err.Retryable = s.c.misaddressed(w.req, w.ep, s.err) || s.err.Retryable
		return WatchEvent{}, false
	}
	if w.req.bearer != "" && s.c.transport.tokens.current() == "" {
		s.err = &Error{Code: kv.CodeUnauthenticated, Retryable: true, Detail: "the client no longer has a token", Endpoint: w.ep.host}
		return WatchEvent{}, false
	}
	if w.cluster != "" || line.Type == EventSnapshot {
		s.watch.Cluster = w.cluster
	}
	e := line.event()
	e.Cluster = s.watch.Cluster
	return e, true
}

// reportOutage passes on a mark with the latest error if no node has served the watch for a while. It
// reports whether the caller wants more. A watch that has not begun, and one inside a snapshot or a
// transaction, has no place for a mark.
func (s *watching) reportOutage() bool {
	if s.lines == 0 || time.Since(s.heard) < watchPatience || s.watch.Since == 0 || s.part.More {
		return true
	}
	waiting := "node " + s.err.Endpoint + ": " + string(s.err.Code)
	if s.err.Endpoint == "" {
		waiting = "its cluster: " + s.err.Detail
	}
	return s.pass(WatchEvent{
		Type: EventMark, Item: Item{Version: s.watch.Since}, Cluster: s.watch.Cluster,
		Waiting: waiting,
	})
}

// pass passes an event to the caller, and reports whether it wants more.
func (s *watching) pass(e WatchEvent) bool {
	more := s.yield(e, nil)
	s.heard = time.Now()
	return more
}

// take passes an event on, unless the caller got it from the connection before. It reports whether
// the caller wants more.
func (s *watching) take(e WatchEvent) bool {
	s.lines++
	if e.Type == EventSnapshot {
		s.watch.Since, s.part, s.before = 0, WatchEvent{}, WatchEvent{}
	}
	if e.Initial || e.Type == EventSnapshot {
		return s.pass(e)
	}
	if e.Version < s.before.Version || e.Version == s.before.Version && e.Type != EventMark && e.Key <= s.before.Key {
		return true
	}
	if e.More {
		s.part = e
	} else {
		s.watch.Since, s.part = e.Version, WatchEvent{}
	}
	return s.pass(e)
}

// fail sets the error of a connection that broke.
func (s *watching) fail(ctx context.Context, ep *endpoint, err error) {
	s.err = &Error{Code: kv.CodeUnavailable, Retryable: true, Detail: plain(err).Error(), Endpoint: ep.host, Attempts: 1, Cause: err}
	switch {
	case s.c.closed.Load():
		s.err.Retryable, s.err.Cause = false, errClosed
	case !errors.Is(err, io.EOF) && ctx.Err() == nil:
		ep.broken(time.Now())
	}
}

func (s *watching) target() string {
	var q queryString
	add := func(name, value string) {
		if value != "" {
			q.add(name, value)
		}
	}
	for _, key := range s.watch.Keys {
		q.add("key", key)
	}
	add("prefix", s.watch.Prefix)
	for _, prefix := range s.watch.Prefixes {
		q.add("prefix", prefix)
	}
	add("start", s.watch.Start)
	add("end", s.watch.End)
	if s.watch.Since != 0 {
		q.add("since", s.watch.Since.String())
	}
	if s.watch.KeysOnly {
		q.add("keys_only", "true")
	}
	if s.watch.Touches {
		q.add("touches", "true")
	}
	if s.watch.DeletesOnly {
		q.add("events", "delete")
	}
	if s.watch.Initial {
		q.add("initial", "true")
	}
	if len(q.b) == 0 {
		return "/v1/watch"
	}
	return "/v1/watch?" + q.String()
}

type wireEvent struct {
	wireItem
	Type     WatchEventType `json:"type"`
	Previous decimal        `json:"previous"`
	More     bool           `json:"more"`
	Initial  bool           `json:"initial"`
	Waiting  string         `json:"waiting"`
	Error    *problem       `json:"error"`
}

func (w *wireEvent) event() WatchEvent {
	return WatchEvent{Type: w.Type, Item: w.item(), Previous: kv.Version(w.Previous), More: w.More, Initial: w.Initial, Waiting: w.Waiting}
}
