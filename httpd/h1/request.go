package h1

import (
	"bytes"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
)

const (
	// headBytesMax and bodyBytesMax bound a plain request; net/http serves larger ones.
	headBytesMax = 8 << 10
	bodyBytesMax = 24 << 10
	// fieldsMax bounds its header lines.
	fieldsMax = 48
)

// verdict is what the parser found in the bytes that have arrived.
type verdict int

const (
	wholeRequest verdict = iota // a whole plain request
	partRequest                 // perhaps the beginning of one
	notPlain                    // anything else: net/http decides what it is
)

// request is one request, parsed into memory that the next one reuses.
type request struct {
	prefix string                   // of the paths of plain requests
	also   func(*http.Request) bool // see Options.Also
	http   *http.Request            // made once; its fields are set anew
	values [fieldsMax]string
	fields int
	host   bool // a Host line was seen
	length int  // of the body; -1: no Content-Length line
	body   readBody
}

// readBody is a body that was read already.
type readBody struct{ bytes.Reader }

// Close does nothing.
func (*readBody) Close() error { return nil }

// fieldNames maps the names that clients send to their canonical form, so that those need
// not be computed and allocated.
var fieldNames = func() map[string]string {
	names := map[string]string{}
	for _, n := range []string{
		"Accept", "Accept-Encoding", "Content-Length", "Content-Type", "Host", "Idempotency-Key", "If-Match", "If-None-Match",
		"Quorate-Timeout", "User-Agent", "Connection", "Traceparent", "Authorization", "Origin", "Sec-Fetch-Site",
		"Quorate-Expect-Cluster",
	} {
		names[n], names[strings.ToLower(n)] = n, n
	}
	return names
}()

// fieldsOfOthers are the header lines with which a request is not plain: they change
// how long it is, what the connection is for, or what net/http makes of it.
var fieldsOfOthers = map[string]bool{
	"Transfer-Encoding": true, "Expect": true, "Upgrade": true, "Trailer": true, "Te": true, "Pragma": true,
	"Keep-Alive": true, "Proxy-Connection": true, "Http2-Settings": true,
}

// parse parses the request at the beginning of b into r. A whole request is n bytes long;
// its body aliases b.
//
// It accepts only requests that can be read in one way: one of five methods on a chosen
// path, HTTP/1.1, lines that end with CR LF and hold printable ASCII, one Host,
// at most one Content-Length of digits. It never decides that a request is bad.
func (r *request) parse(b []byte) (n int, v verdict) {
	end := bytes.Index(b, []byte("\r\n\r\n"))
	if end < 0 {
		if len(b) > headBytesMax || !mayBecomePlain(b, r.prefix) {
			return 0, notPlain
		}
		return 0, partRequest
	}
	if end > headBytesMax {
		return 0, notPlain
	}
	text := string(b[:end+2]) // every line ends with CR LF
	line, rest, _ := strings.Cut(text, "\r\n")
	if !r.requestLine(line) || !r.header(rest) || !r.chosen() {
		return 0, notPlain
	}
	end += 4
	size := max(r.length, 0)
	if len(b) < end+size {
		return 0, partRequest
	}
	r.http.ContentLength, r.http.Body = int64(size), http.NoBody
	if size > 0 {
		r.body.Reset(b[end : end+size])
		r.http.Body = &r.body
	}
	return end + size, wholeRequest
}

// mayBecomePlain reports whether b can be the beginning of a plain request. The client of
// another one may wait for an answer before it sends the next byte.
func mayBecomePlain(b []byte, prefix string) bool {
	for _, m := range methods {
		start := m + " " + prefix
		n := min(len(b), len(start))
		if string(b[:n]) == start[:n] {
			return true
		}
	}
	return false
}

var methods = [...]string{http.MethodGet, http.MethodPut, http.MethodHead, http.MethodDelete, http.MethodPost}

// chosen reports whether the options name the request.
func (r *request) chosen() bool {
	return strings.HasPrefix(r.http.RequestURI, r.prefix) || r.also != nil && r.also(r.http)
}

func (r *request) requestLine(line string) bool {
	method, rest, _ := strings.Cut(line, " ")
	target, proto, ok := strings.Cut(rest, " ")
	if !ok || proto != "HTTP/1.1" || !strings.HasPrefix(target, "/") || !printable(target) {
		return false
	}
	known := false
	for _, m := range methods {
		known = known || m == method
	}
	u, err := url.ParseRequestURI(target)
	if !known || err != nil {
		return false
	}
	r.http.Method, r.http.RequestURI, r.http.URL = method, target, u
	return true
}

// header reads header lines, each with its CR LF.
func (r *request) header(text string) bool {
	clear(r.http.Header)
	clear(r.values[:r.fields])
	r.fields, r.host, r.length = 0, false, -1
	r.http.Host = ""
	for text != "" {
		line, rest, _ := strings.Cut(text, "\r\n")
		text = rest
		name, value, ok := strings.Cut(line, ":")
		if !ok || r.fields == fieldsMax || !r.field(name, strings.Trim(value, " \t")) {
			return false
		}
	}
	return r.host
}

func (r *request) field(name, value string) bool {
	if !isToken(name) || !printable(value) {
		return false
	}
	canonical, ok := fieldNames[name]
	if !ok {
		canonical = textproto.CanonicalMIMEHeaderKey(name)
	}
	switch {
	case fieldsOfOthers[canonical]:
		return false
	case canonical == "Connection" && !strings.EqualFold(value, "keep-alive"):
		return false
	case canonical == "Host":
		again := r.host
		r.host, r.http.Host = true, value
		return !again && plainHost(value)
	case canonical == "Content-Length":
		again := r.length >= 0
		r.length = 0
		for i := range len(value) {
			if r.length = 10*r.length + int(value[i]-'0'); value[i] < '0' || value[i] > '9' || r.length > bodyBytesMax {
				return false
			}
		}
		if again || value == "" {
			return false
		}
	}
	r.values[r.fields] = value
	if earlier := r.http.Header[canonical]; earlier != nil {
		r.http.Header[canonical] = append(earlier, value) // moves: its capacity is 1
	} else {
		r.http.Header[canonical] = r.values[r.fields : r.fields+1 : r.fields+1]
	}
	r.fields++
	return true
}

// plainHost reports whether a Host is a name or address, perhaps with a port.
func plainHost(s string) bool {
	for i := range len(s) {
		c := s[i]
		if !isAlphanumeric(c) && c != '.' && c != ':' && c != '-' && c != '_' && c != '[' && c != ']' {
			return false
		}
	}
	return s != ""
}

// printable reports whether text is printable ASCII: no control characters, no
// bare CR or LF.
func printable(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

func isAlphanumeric(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

var tokenBytes = func() (is [256]bool) {
	for c := range is {
		is[c] = isAlphanumeric(byte(c)) || strings.IndexByte("!#$%&'*+-.^_`|~", byte(c)) >= 0
	}
	return is
}()

func isToken(s string) bool {
	for i := range len(s) {
		if !tokenBytes[s[i]] {
			return false
		}
	}
	return s != ""
}
