package httpd

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Pages of a stream are small: the first line leaves soon, and little is held.
const (
	streamPageItems = 1000
	// streamWriteBytes is after how much of a page it is written.
	streamWriteBytes = 32 << 10
	// valuePieceBytes is how much of a large value is encoded at once. Base64 needs a multiple of three.
	valuePieceBytes = 3 << 11
)

// headerValueMax limits headers that repeat keys or list shards. Proxies refuse answers whose
// header is larger than their buffer, which is 4 KiB in nginx. The cursor of the next page is in
// the body, too.
const headerValueMax = 1 << 10

// rangeFields are the words that name a range, from a URL or from JSON. A nil
// slice was not given; keys are within their limits.
type rangeFields struct {
	prefix, start, end, delimiter []byte
	hasPrefix, hasStart, hasEnd   bool
	hasDelimiter                  bool
}

// bounds returns the range that they name.
func (w *rangeFields) bounds() (start, end []byte, err error) {
	if !w.hasPrefix {
		if w.hasEnd && len(w.end) == 0 {
			return nil, nil, invalid("end: leave it out where there is no bound")
		}
		return w.start, w.end, nil
	}
	if w.hasStart || w.hasEnd {
		return nil, nil, invalid("prefix does not go with start or end")
	}
	return w.prefix, kv.PrefixEnd(w.prefix), nil
}

// scanRequest makes a scan of them.
func (w *rangeFields) scanRequest() (kv.ScanRequest, error) {
	var req kv.ScanRequest
	var err error
	if req.Start, req.End, err = w.bounds(); err != nil {
		return req, err
	}
	if w.hasDelimiter {
		if len(w.delimiter) == 0 {
			return req, invalid("delimiter: must not be empty")
		}
		req.Delimiter, req.PrefixLen = w.delimiter, len(w.prefix)
	}
	return req, nil
}

// rangeFields takes the parameters of a range.
func (q *query) rangeFields() (w rangeFields, err error) {
	encoded, err := q.encoded()
	if err != nil {
		return w, err
	}
	if w.prefix, w.hasPrefix, err = q.bytes("prefix", encoded); err != nil {
		return w, err
	}
	if w.start, w.hasStart, err = q.bytes("start", encoded); err != nil {
		return w, err
	}
	w.end, w.hasEnd, err = q.bytes("end", encoded)
	return w, err
}

// scanParams takes the parameters of a scan. The limit is 0 if none was given.
func (q *query) scanParams() (rq rangeQuery, err error) {
	w, err := q.rangeFields()
	if err != nil {
		return rq, err
	}
	encoded, _ := q.encoded() // rangeFields refused a bad one
	if w.delimiter, w.hasDelimiter, err = q.bytes("delimiter", encoded); err != nil {
		return rq, err
	}
	if rq.req, err = w.scanRequest(); err != nil {
		return rq, err
	}
	if text, ok := q.take("limit"); ok {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > kv.ScanItemsMax {
			p := invalid("limit: want a number from 1 to " + strconv.Itoa(kv.ScanItemsMax))
			p.limit = kv.ScanItemsMax
			return rq, p
		}
		rq.req.Limit = n
	}
	if rq.req.Reverse, err = q.flag("reverse"); err != nil {
		return rq, err
	}
	if rq.req.KeysOnly, err = q.flag("keys_only"); err != nil {
		return rq, err
	}
	if rq.req.Read, err = q.readOptions(); err != nil {
		return rq, err
	}
	if rq.snapshot, err = q.flag("snapshot"); err != nil {
		return rq, err
	}
	if rq.snapshot && rq.req.Read.Consistency == kv.Stale {
		return rq, invalid("snapshot does not go with consistency=stale")
	}
	var given bool
	if rq.cursor, given = q.take("cursor"); given && rq.cursor == "" {
		return rq, invalid("cursor: damaged")
	}
	return rq, q.done()
}

// scanKeys serves GET /v1/kv: one page as JSON, or the range as NDJSON.
func scanKeys(x *exchange) error {
	rq, err := x.query.scanParams()
	if err != nil {
		return err
	}
	f, err := x.accept(formatJSON, true)
	if err != nil {
		return err
	}
	req, paged := &rq.req, rq.req
	if rq.cursor != "" {
		if err := x.resumeScan(&paged, rq.cursor); err != nil {
			return err
		}
	}
	if f == formatNDJSON {
		return streamScan(x, req, paged)
	}
	if rq.snapshot {
		if err := x.cut(&paged); err != nil {
			return err
		}
	}
	page, err := x.gate.Scan(paged, kv.ScanBytesMax)
	if err != nil {
		return err
	}
	next := ""
	if page.More {
		next = encodeCursor(req, page.Resume, snapshotOf(req, &paged))
		if link := x.nextLink(next); len(link) <= headerValueMax {
			x.w.Header()["Link"] = []string{link}
		}
	}
	x.pageServedBy(req, &paged, page.Served)
	b := append(x.buf[:0], '{')
	b = appendPage(b, &page, req.KeysOnly, next)
	if at := paged.Read.At; at != 0 {
		b = append(b, `,"at":`...)
		b = appendString(b, at.String())
	}
	x.buf = append(b, '}')
	x.replyJSON(x.buf)
	return nil
}

// cut chooses the version at which all pages of a scan are read, unless it has one.
func (x *exchange) cut(paged *kv.ScanRequest) (err error) {
	if paged.Read.At == 0 && paged.Read.Consistency != kv.Stale {
		paged.Read.At, err = x.gate.Cut(kv.Span{Start: paged.Start, End: paged.End})
	}
	return err
}

// snapshotOf returns the version at which the pages of a scan are read, 0 if the client has named one
// or each page reads the present state.
func snapshotOf(req, paged *kv.ScanRequest) kv.Version {
	if req.Read.At != 0 {
		return 0
	}
	return paged.Read.At
}

// pageServedBy is servedBy for a page of a scan.
func (x *exchange) pageServedBy(req, paged *kv.ScanRequest, served []kv.Served) {
	if snapshotOf(req, paged) != 0 {
		for i := range served {
			served[i].Consistency = kv.Snapshot
		}
	}
	x.servedBy(served, req.Read.Consistency)
}

// nextLink returns the Link header (RFC 8288) to the next page: the same
// parameters with another cursor.
func (x *exchange) nextLink(cursor string) string {
	v := make(url.Values, len(x.query.params)+1)
	for _, p := range x.query.params {
		v.Set(p.name, p.value)
	}
	v.Set("cursor", cursor)
	return "</v1/kv?" + v.Encode() + `>; rel="next"`
}

// servedBy writes the shards and nodes that answered a request for several shards, each
// once. For a read, which has asked for a consistency, it adds the weakest one.
func (x *exchange) servedBy(served []kv.Served, asked kv.Consistency) {
	if len(served) == 0 {
		return
	}
	var shards, nodes []byte
	weakest := kv.Linearizable
	seen := make(map[kv.NodeID]bool, 4)
	seenShard := make(map[kv.ShardID]bool, len(served))
	for _, sv := range served {
		if !seenShard[sv.Shard] {
			seenShard[sv.Shard] = true
			shards = strconv.AppendUint(append(shards, ", "...), uint64(sv.Shard), 10)
		}
		if !seen[sv.Node] {
			seen[sv.Node] = true
			nodes = appendNodeID(append(nodes, ", "...), sv.Node)
		}
		if sv.Consistency != "" && sv.Consistency != kv.Linearizable {
			weakest = sv.Consistency
		}
	}
	h := x.w.Header()
	if len(shards) <= headerValueMax {
		h[headerShard] = []string{string(shards[2:])}
	}
	if len(nodes) <= headerValueMax {
		h[headerServedBy] = []string{string(nodes[2:])}
	}
	if asked == "" {
		return
	}
	h[headerConsistency] = []string{string(weakest)}
	if asked != weakest {
		h[headerAsked] = []string{string(asked)}
	}
}

// streamScan writes a range as lines: an object for each item, one with
// common_prefix for each prefix. All lines are one state. Where the range is not finished, the last line
// says so: {"next"} if the limit was reached, {"error","next"} if it broke; next
// is the cursor to go on with. The deadline applies to each page, and a client
// has as long to take one.
func streamScan(x *exchange, req *kv.ScanRequest, paged kv.ScanRequest) error {
	if err := x.gate.OpenStream(); err != nil {
		return err
	}
	if err := x.cut(&paged); err != nil {
		return err
	}
	st := &stream{lineWriter: lineWriter{x: x, rc: http.NewResponseController(x.w)}, req: req, left: req.Limit}
	for first := true; ; first = false {
		paged.Limit = streamPageItems
		if st.left > 0 {
			paged.Limit = min(streamPageItems, st.left)
		}
		page, err := x.gate.StreamPage(paged, first)
		if err != nil && first {
			return err
		}
		if err != nil {
			st.stop(err, paged)
			return nil
		}
		if first {
			x.pageServedBy(req, &paged, page.Served)
			st.start(headerNDJSON)
		}
		if x.method == http.MethodHead || !st.write(&page) || !page.More {
			return nil
		}
		if paged.Reverse {
			paged.End = page.Resume
		} else {
			paged.Start = page.Resume
		}
		if req.Limit > 0 && st.left == 0 {
			st.stop(nil, paged)
			return nil
		}
	}
}

// lineWriter writes a response of unknown length line by line.
type lineWriter struct {
	x  *exchange
	rc *http.ResponseController
}

// stream is a scan that is being written.
type stream struct {
	lineWriter
	req  *kv.ScanRequest
	left int // items and prefixes before the limit
}

// start sends the header. The server's read timeout would look like a client
// that went away in the middle of a long stream.
func (w lineWriter) start(contentType []string) {
	h := w.x.w.Header()
	h["Content-Type"] = contentType
	h["Cache-Control"] = headerNoStore
	h["X-Content-Type-Options"] = headerNoSniff
	w.deadlines()
	w.x.WriteHeader(http.StatusOK)
}

func (w lineWriter) deadlines() {
	err := w.rc.SetReadDeadline(time.Time{})
	if err == nil {
		err = w.rc.SetWriteDeadline(time.Now().Add(w.x.gate.Timeout()))
	}
	if err != nil {
		w.x.s.log.Debug("stream without deadlines", "error", err)
	}
}

// flush sends and empties the exchange's buffer, and reports whether the client is still there.
func (w lineWriter) flush() bool {
	w.deadlines()
	_, err := w.x.send(w.x.buf, w.rc.Flush)
	w.x.buf = w.x.buf[:0]
	return err == nil
}

// flushIfFull is flush, once the buffer has streamWriteBytes.
func (w lineWriter) flushIfFull() bool { return len(w.x.buf) < streamWriteBytes || w.flush() }

// item is appendItemMembers for the exchange's buffer, and reports whether the client is still there. It
// sends a large value in pieces, so that a slow client holds no encoded copy of it.
func (w lineWriter) item(it *kvpb.Item, keysOnly bool) bool {
	x := w.x
	if keysOnly || len(it.Value) <= valuePieceBytes {
		x.buf = appendItemMembers(x.buf, it, keysOnly)
		return true
	}
	name, encode := `,"value_b64":"`, base64.StdEncoding.AppendEncode
	text := utf8.Valid(it.Value)
	if text {
		name, encode = `,"value":"`, appendEscaped[[]byte]
	}
	x.buf = append(appendBytes(x.buf, "key", it.Key), name...)
	for rest := it.Value; len(rest) > 0; {
		n := min(len(rest), valuePieceBytes)
		for text && n < len(rest) && !utf8.RuneStart(rest[n]) {
			n--
		}
		if x.buf, rest = encode(x.buf, rest[:n]), rest[n:]; !w.flushIfFull() {
			return false
		}
	}
	x.buf = appendItemFacts(append(x.buf, '"'), it)
	return true
}

// write writes a page and reports whether the client is still there.
func (st *stream) write(page *kv.Page) bool {
	x := st.x
	x.buf = x.buf[:0]
	// Items and prefixes are one sequence in two lists: merge them.
	items, prefixes := page.Items, page.CommonPrefixes
	for len(items) > 0 || len(prefixes) > 0 {
		x.buf = append(x.buf, '{')
		if len(prefixes) == 0 || (len(items) > 0 && (string(items[0].Key) < string(prefixes[0])) != st.req.Reverse) {
			if !st.item(items[0], st.req.KeysOnly) {
				return false
			}
			items = items[1:]
		} else {
			x.buf, prefixes = appendBytes(x.buf, "common_prefix", prefixes[0]), prefixes[1:]
		}
		if st.left > 0 {
			st.left--
		}
		if x.buf = append(x.buf, '}', '\n'); !st.flushIfFull() {
			return false
		}
	}
	return st.flush()
}

// stop writes the last line of a stream that is not finished.
func (st *stream) stop(err error, paged kv.ScanRequest) {
	x := st.x
	at := paged.Start
	if paged.Reverse {
		at = paged.End
	}
	b := append(x.buf[:0], '{')
	if err != nil {
		p := asProblem(err, true)
		x.code, x.outcome = p.err.Code, p.err.Outcome
		b = append(b, `"error":`...)
		b = p.appendJSON(b, x.id)
		b = append(b, ',')
	}
	b = append(b, `"next":`...)
	b = appendString(b, encodeCursor(st.req, at, snapshotOf(st.req, &paged)))
	x.buf = append(b, '}', '\n')
	st.flush()
}
