package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
)

const (
	// stallTime is how long a connection to a target may transfer nothing.
	stallTime = 30 * time.Second
	// requestTime bounds one request to a target, however steadily it transfers.
	requestTime = 15 * time.Minute
	// attemptsMin is how often a request is tried at least, if its failure may pass.
	attemptsMin = 3
	// responseBytesMax is more than any file or list of files has.
	responseBytesMax = 256 << 20
)

// remote is what web servers and buckets share: the limits of requests, and their retries.
type remote struct {
	stall, pause, patience time.Duration // tests shorten them

	works atomic.Bool // a request has succeeded
}

func newRemote() *remote { return &remote{stall: stallTime, pause: pause, patience: patience} }

// transient marks an error that may pass.
type transient struct{ error }

func (t transient) Unwrap() error { return t.error }

// transientStatus reports whether a request that got this status may succeed later.
func transientStatus(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported, http.StatusInsufficientStorage:
		return false
	}
	return status >= 500
}

// retry calls do again while its error is transient. It gives up early on a target that has never
// worked, because the address is probably wrong.
func (r *remote) retry(ctx context.Context, do func() error) error {
	for attempt, began := 1, time.Now(); ; attempt++ {
		err := do()
		if err == nil {
			r.works.Store(true)
		}
		if !errors.As(err, new(transient)) || attempt >= attemptsMin && (!r.works.Load() || time.Since(began) > r.patience) {
			return err
		}
		if !task.Pause(ctx, r.pause) {
			return err
		}
	}
}

// dial opens a connection that fails when it stalls.
func (r *remote) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: stallTime}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &watchedConn{conn, r.stall}, nil
}

// watchedConn moves the deadline of both directions with each read and write, so the wait for a
// response does not end during a long upload.
type watchedConn struct {
	net.Conn
	stall time.Duration
}

func (c *watchedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall)) // on a closed connection, the read fails too
	return c.Conn.Read(p)
}

func (c *watchedConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall))
	return c.Conn.Write(p)
}

// readBody reads a whole response.
func readBody(body io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(body, responseBytesMax+1))
	switch {
	case err != nil:
		return nil, transient{err}
	case len(data) > responseBytesMax:
		return nil, fmt.Errorf("the response is larger than %d MiB", responseBytesMax>>20)
	}
	return data, nil
}

// checkFile returns an error if a server has sent a web page in place of a file. No file of a backup
// begins with a tag. The file may well be intact, so it must not be treated as damaged.
func checkFile(data []byte) error {
	if bytes.HasPrefix(bytes.TrimLeft(data, "\ufeff \t\r\n"), []byte("<")) {
		return errors.New("the server sent a web page instead of the file")
	}
	return nil
}
