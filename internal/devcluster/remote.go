package devcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// NotRunningError reports that no cluster responds on the control socket.
type NotRunningError string

func (e NotRunningError) Error() string { return string(e) }

// AddNode adds a node to the running cluster whose first node has the given port, and waits until
// the node is ready. An empty zone selects the next of Options.Zones.
func AddNode(ctx context.Context, port int, zone string) (Node, error) {
	return call(ctx, port, "/nodes?zone="+url.QueryEscape(zone))
}

// StartNode starts a stopped node of the running cluster, and waits until it is ready.
func StartNode(ctx context.Context, port int, name string) (Node, error) {
	return call(ctx, port, "/nodes/"+url.PathEscape(name)+"/start")
}

// KillNode kills a node of the running cluster, as a crash would.
func KillNode(ctx context.Context, port int, name string) (Node, error) {
	return call(ctx, port, "/nodes/"+url.PathEscape(name)+"/kill")
}

// call sends a request to the control socket of the cluster at port.
func call(ctx context.Context, port int, path string) (Node, error) {
	socket, err := socketPath(port, false)
	if err != nil {
		return Node{}, notRunning(port, err)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, startTimeout+5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://dev"+path, http.NoBody)
	if err != nil {
		return Node{}, err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return Node{}, notRunning(port, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		return Node{}, err
	}
	var result controlResponse
	if err := json.Unmarshal(body, &result); err != nil {
		return Node{}, fmt.Errorf("'quorate dev' returned status %d: %.100q", resp.StatusCode, body)
	}
	if result.Node == nil {
		return Node{}, errors.New(result.Error)
	}
	return *result.Node, nil
}

// notRunning returns the error for a cluster that does not respond. It names the ports of others.
func notRunning(port int, err error) error {
	text := fmt.Sprintf("no 'quorate dev' with --port %d answers: %v", port, err)
	sockets, _ := filepath.Glob(filepath.Join(socketDir(), "*.sock"))
	for _, path := range sockets {
		if other := strings.TrimSuffix(filepath.Base(path), ".sock"); other != strconv.Itoa(port) {
			text += "; try --port " + other
		}
	}
	return NotRunningError(text)
}
