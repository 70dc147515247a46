package httpd

import (
	"strconv"

	"github.com/quorate-db/quorate/kv"
)

// multiQuery is the body of POST /v1/query.
type multiQuery struct {
	keys   [][]byte
	ranges []rangeQuery
	read   kv.ReadOptions
}

// rangeQuery is one of its ranges.
type rangeQuery struct {
	req      kv.ScanRequest
	cursor   string
	snapshot bool // all pages are one state; only for GET /v1/kv
}

// parseQuery reads the body of POST /v1/query.
func parseQuery(body []byte) (*multiQuery, error) {
	r := &reader{data: body}
	q := &multiQuery{}
	var words readFields
	word := func(text *string, given *bool) { *text, *given = string(r.str()), true }
	getNames := fields{"key", "key_b64"}
	rangeNames := fields{"prefix", "prefix_b64", "start", "start_b64", "end", "end_b64", "delimiter", "delimiter_b64",
		"limit", "reverse", "keys_only", "cursor"}
	r.object(fields{"gets", "ranges", "consistency", "max_staleness", "at", "min_version"}, func(i int) {
		switch i {
		case 0:
			r.array(kv.OpsMax, func(int) { q.keys = append(q.keys, r.getKey(getNames)) })
		case 1:
			r.array(kv.QueryRangesMax, func(int) { q.ranges = append(q.ranges, r.rangeQuery(rangeNames)) })
		case 2:
			word(&words.consistency, &words.hasConsistency)
		case 3:
			word(&words.maxStaleness, &words.hasMaxStaleness)
		case 4:
			word(&words.at, &words.hasAt)
		case 5:
			word(&words.minVersion, &words.hasMinVersion)
		}
	})
	if err := r.end(); err != nil {
		return nil, err
	}
	if len(q.keys)+len(q.ranges) == 0 {
		return nil, invalid("the query is empty")
	}
	var err error
	q.read, err = words.options()
	return q, err
}

func (r *reader) getKey(names fields) (key []byte) {
	seen := r.object(names, func(i int) {
		if i == 0 {
			key = r.key(r.str())
		} else {
			key = r.key(r.base64())
		}
	})
	if seen != 1 && seen != 2 {
		r.fail("want either key or key_b64")
	}
	return key
}

// rangeField reads one of the words prefix, start, end and delimiter, each as text or as base64.
func (r *reader) rangeField(w *rangeFields, i int) {
	words := [...]*[]byte{&w.prefix, &w.start, &w.end, &w.delimiter}
	given := [...]*bool{&w.hasPrefix, &w.hasStart, &w.hasEnd, &w.hasDelimiter}[i/2]
	if *given {
		r.fail("given both as text and as base64")
	}
	*given = true
	if i%2 == 1 {
		*words[i/2] = r.keyPart(r.base64())
	} else {
		*words[i/2] = r.keyPart(r.str())
	}
}

func (r *reader) rangeQuery(names fields) (q rangeQuery) {
	var w rangeFields
	var limit int
	var reverse, keysOnly, hasCursor bool
	r.object(names, func(i int) {
		switch i {
		case 0, 1, 2, 3, 4, 5, 6, 7:
			r.rangeField(&w, i)
		case 8:
			limit = r.count(kv.ScanItemsMax)
		case 9:
			reverse = r.boolean()
		case 10:
			keysOnly = r.boolean()
		case 11:
			q.cursor, hasCursor = string(r.str()), true
		}
	})
	if r.err != nil {
		return q
	}
	req, err := w.scanRequest()
	if err != nil {
		r.fail(err.Error())
	}
	if hasCursor && q.cursor == "" {
		r.fail("cursor: damaged")
	}
	req.Limit, req.Reverse, req.KeysOnly = limit, reverse, keysOnly
	q.req = req
	return q
}

// runQuery serves POST /v1/query. All gets and ranges are one consistent state.
func runQuery(x *exchange) error {
	x.readOnly = true
	if err := x.plain(); err != nil {
		return err
	}
	body, _, err := x.jsonBody(false)
	if err != nil {
		return err
	}
	q, err := parseQuery(body)
	if err != nil {
		return err
	}
	// Cursors are bound to the version that the query reads at, so they are checked after the
	// whole body was parsed, and before anything is read.
	pages := make([]kv.ScanRequest, len(q.ranges))
	for i := range q.ranges {
		rq := &q.ranges[i]
		rq.req.Read = q.read
		pages[i] = rq.req
		pages[i].LimitBytes = kv.ScanBytesMax / len(pages)
		if rq.cursor != "" {
			if err := x.resumeScan(&pages[i], rq.cursor); err != nil {
				return err
			}
		}
	}
	var served []kv.Served
	whole, err := q.read.InOneView(x.ctx(), func(opts kv.ReadOptions) (err error) {
		q.read = opts
		served, err = appendQuery(x, q, pages)
		return err
	})
	if err != nil {
		return err
	}
	if !whole && len(pages) == 0 {
		q.read.View, q.read.Locked = nil, true
		served, err = appendQuery(x, q, pages)
		whole = err == nil // all values together may be too large for this
	}
	if !whole {
		if served, err = querySnapshot(x, q, pages); err != nil {
			return err
		}
	}
	x.servedBy(served, q.read.Consistency)
	x.replyJSON(x.buf)
	return nil
}

// appendQuery reads what a query asks for and makes x.buf the answer, instead of an earlier one.
func appendQuery(x *exchange, q *multiQuery, pages []kv.ScanRequest) (served []kv.Served, err error) {
	x.gate.DropAnswer()
	b := append(x.buf[:0], `{"gets":[`...)
	if b, served, err = appendGets(x, b, q, nil); err != nil {
		return nil, err
	}
	b = append(b, `],"ranges":[`...)
	for i := range pages {
		pages[i].Read = q.read
		page, err := x.gate.Scan(pages[i], int64(pages[i].LimitBytes))
		if err != nil {
			return nil, err
		}
		next := ""
		if page.More {
			next = encodeCursor(&q.ranges[i].req, page.Resume, 0)
		}
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, '{')
		b = appendPage(b, &page, pages[i].KeysOnly, next)
		b = append(b, '}')
		served = append(served, page.Served...)
	}
	x.buf = append(b, ']', '}')
	return served, nil
}

// querySnapshot is appendQuery at a cut through everything that the query asks for.
func querySnapshot(x *exchange, q *multiQuery, pages []kv.ScanRequest) (served []kv.Served, err error) {
	spans := make([]kv.Span, 0, len(q.keys)+len(pages))
	for _, key := range q.keys {
		spans = append(spans, kv.KeySpan(key))
	}
	for i := range pages {
		spans = append(spans, kv.Span{Start: pages[i].Start, End: pages[i].End})
	}
	q.read.View, q.read.Locked = nil, false
	if q.read.At, err = x.gate.Cut(spans...); err != nil {
		return nil, err
	}
	served, err = appendQuery(x, q, pages)
	for i := range served {
		served[i].Consistency = kv.Snapshot
	}
	return served, err
}

// getsFirst is how many keys are read before it is known how large values are.
const getsFirst = 16

// appendGets reads the keys and appends what was found. All of them could be as
// large as a value can be, so they are read in groups that fit what is left of
// QueryBytesMax by the average so far; small values take two groups.
func appendGets(x *exchange, b []byte, q *multiQuery, served []kv.Served) ([]byte, []kv.Served, error) {
	total := 0
	for done := 0; done < len(q.keys); {
		n := getsFirst
		switch {
		case q.read.Locked: // only one call is one state
			n = len(q.keys)
		case done > 0:
			n = max(1, (kv.QueryBytesMax-total)/(total/done+1))
		}
		n = min(n, len(q.keys)-done)
		group := q.keys[done : done+n]
		readings, err := x.gate.MultiGet(group, q.read)
		if err != nil {
			return b, served, err
		}
		for i := range readings {
			if done+i > 0 {
				b = append(b, ',')
			}
			item := readings[i].Item
			if item != nil {
				total += len(item.Value)
			}
			b = append(b, '{')
			b = appendFound(b, group[i], item)
			b = append(b, '}')
			served = append(served, readings[i].Served)
		}
		if total > kv.QueryBytesMax {
			return b, served, tooLarge("the values have more than "+strconv.Itoa(kv.QueryBytesMax)+" bytes together; ask for fewer keys", kv.QueryBytesMax)
		}
		done += n
	}
	return b, served, nil
}
