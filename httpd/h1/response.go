package h1

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// copyMax is the size up to which a body is copied behind the head, so that one system call
	// without a list of buffers writes both.
	copyMax = 32 << 10
)

// response is the http.ResponseWriter of a conn. A body whose length
// the handler declares can be written at once; another is collected to its end.
type response struct {
	*buffers      // nil until the handler begins its response
	head     bool // no body is sent: the answer to a HEAD
	status   int  // 0: nothing was written
	length   int  // declared; -1: not
	closes   bool // the answer says that the connection ends

	conn *conn // nil: nothing is written before send
	sent int   // bytes of the body that sendLarge has written, and
	ok   bool  // whether that left the connection good
}

// buffers are shared among connections. Thousands of those may be idle or wait for their turn.
type buffers struct {
	header http.Header
	out    []byte // the head but for its last line, then the whole answer
	body   []byte // collected
}

var spareBuffers = sync.Pool{New: func() any { return &buffers{header: http.Header{}} }}

func (w *response) reset(method string) {
	*w = response{conn: w.conn, head: method == http.MethodHead, length: -1}
}

// release gives up the buffers of a response that was sent.
func (w *response) release() {
	if b := w.buffers; max(cap(b.out), cap(b.body)) <= 2*copyMax {
		clear(b.header)
		b.out, b.body = b.out[:0], b.body[:0]
		spareBuffers.Put(b)
	}
	w.buffers = nil
}

// Header returns the response's headers.
func (w *response) Header() http.Header {
	if w.buffers == nil {
		w.buffers = spareBuffers.Get().(*buffers)
	}
	return w.header
}

// WriteHeader writes status line and headers as they are now; only the first call
// counts.
func (w *response) WriteHeader(status int) {
	if w.status != 0 {
		return
	}
	w.status = status
	header := w.Header()
	b := append(w.out, "HTTP/1.1 "...)
	b = strconv.AppendInt(b, int64(status), 10)
	b = append(b, ' ')
	b = append(b, http.StatusText(status)...)
	b = append(b, "\r\n"...)
	for name, values := range header {
		if !isToken(name) {
			continue
		}
		for _, v := range values {
			b = appendField(b, name, v)
		}
	}
	if w.header["Date"] == nil {
		b = appendField(b, "Date", httpDate())
	}
	if v := w.header["Content-Length"]; len(v) == 1 {
		if n, err := strconv.Atoi(v[0]); err == nil {
			w.length = n
		}
	}
	if v := w.header["Connection"]; len(v) > 0 {
		w.closes = v[0] == "close"
	}
	w.out = b
}

// appendField writes a header line. A value cannot end its line.
func appendField(b []byte, name, value string) []byte {
	b = append(append(b, name...), ": "...)
	if strings.IndexByte(value, '\r') >= 0 || strings.IndexByte(value, '\n') >= 0 {
		value = strings.NewReplacer("\r", " ", "\n", " ").Replace(value)
	}
	return append(append(b, value...), "\r\n"...)
}

// Write writes a part of the body.
func (w *response) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if !w.hasBody() {
		if w.head {
			return len(p), nil
		}
		return 0, http.ErrBodyNotAllowed
	}
	if w.conn != nil && len(w.body) == 0 && (w.sent > 0 || len(p) > copyMax) && w.length >= 0 {
		return w.sendLarge(p)
	}
	w.body = append(w.body, p...)
	return len(p), nil
}

// SetReadDeadline does nothing: the body was read already.
func (w *response) SetReadDeadline(time.Time) error { return nil }

// hasBody reports whether a body follows the head.
func (w *response) hasBody() bool {
	return !w.head && w.status >= 200 && w.status != http.StatusNoContent && w.status != http.StatusNotModified
}

// send writes the whole answer and reports whether the connection can be used for the next
// request; with ends it cannot.
func (w *response) send(nc net.Conn, ends bool) bool {
	defer w.release()
	if w.sent > 0 {
		return w.ok && w.sent == w.length
	}
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if w.length >= 0 && w.hasBody() && len(w.body) != w.length {
		return false // the client notices the missing bytes
	}
	b := w.out
	if w.length < 0 && w.hasBody() {
		b = appendField(b, "Content-Length", strconv.Itoa(len(w.body)))
	}
	b = w.endHead(b, ends)
	var err error
	if len(w.body) <= copyMax {
		b = append(b, w.body...)
		_, err = nc.Write(b)
	} else {
		parts := net.Buffers{b, w.body}
		_, err = parts.WriteTo(nc)
	}
	w.out = b
	return err == nil && !ends && !w.closes
}

func (w *response) endHead(b []byte, ends bool) []byte {
	if ends && !w.closes {
		b = appendField(b, "Connection", "close")
	}
	return append(b, "\r\n"...)
}

// sendLarge writes the head and a part of the body before the request ends. Until then the request
// holds its share of the budget for large answers, which the client must have received first.
func (w *response) sendLarge(body []byte) (int, error) {
	if w.sent+len(body) > w.length {
		return 0, http.ErrContentLength
	}
	var err error
	if w.sent == 0 {
		ends := w.conn.s.closing.Load()
		w.out, w.ok = w.endHead(w.out, ends), !ends && !w.closes
		_, err = (&net.Buffers{w.out, body}).WriteTo(w.conn.nc)
	} else {
		_, err = w.conn.nc.Write(body)
	}
	if w.sent += len(body); err != nil {
		w.ok = false
		return 0, err
	}
	return len(body), nil
}

// cachedDate is a second's Date header.
type cachedDate struct {
	second int64
	text   string
}

var lastDate atomic.Pointer[cachedDate]

// httpDate returns the time for a Date header.
func httpDate() string {
	now := time.Now()
	if d := lastDate.Load(); d != nil && d.second == now.Unix() {
		return d.text
	}
	d := &cachedDate{second: now.Unix(), text: now.UTC().Format(http.TimeFormat)}
	lastDate.Store(d)
	return d.text
}
