package devcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/quorate-db/quorate/internal/localcluster"
)

// A running `quorate dev` listens on a socket that only its user can open, named
// after the port of its first node. `dev add-node`, `start-node` and `kill-node` stderr HTTP there:
// the nodes are to be children of the cluster's process, which stops them all.

// controlSocket is the control socket and its server. Without a listener there is no server.
type controlSocket struct {
	path   string
	l      net.Listener
	server *http.Server
	done   chan struct{}
	served bool
}

func socketDir() string {
	return filepath.Join(os.TempDir(), "quorate-dev-"+strconv.Itoa(os.Getuid()))
}

// socketPath returns the path of the socket and checks that its folder belongs to the user
// alone. If listens is set, it creates the folder.
func socketPath(port int, listens bool) (string, error) {
	dir := socketDir()
	if listens {
		if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return "", err
		}
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return "", err
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); !info.IsDir() || info.Mode().Perm()&0o077 != 0 || ok && int(stat.Uid) != os.Getuid() {
		return "", fmt.Errorf("%s is not a folder that only you can access: remove it", dir)
	}
	return filepath.Join(dir, strconv.Itoa(port)+".sock"), nil
}

// listen opens the socket; serve answers requests. Requests end with life.
func (d *supervisor) listen(life context.Context) (*controlSocket, error) {
	path, err := socketPath(d.o.Port, true)
	if err != nil {
		return nil, err
	}
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		return nil, errors.Join(fmt.Errorf("another 'quorate dev' runs with --port %d", d.o.Port), c.Close())
	}
	// Remove the socket that a killed process left behind.
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("the socket for 'quorate dev add-node': %w", err)
	}
	mux := http.NewServeMux()
	serve := func(route string, act func(ctx context.Context, r *http.Request) (Node, error)) {
		mux.HandleFunc("POST "+route, func(w http.ResponseWriter, r *http.Request) { respond(life, w, r, act) })
	}
	serve("/nodes", func(ctx context.Context, r *http.Request) (Node, error) {
		return d.add(ctx, life, r.URL.Query().Get("zone"))
	})
	serve("/nodes/{name}/start", func(ctx context.Context, r *http.Request) (Node, error) {
		return d.restart(ctx, life, r.PathValue("name"))
	})
	serve("/nodes/{name}/kill", func(_ context.Context, r *http.Request) (Node, error) { return d.kill(r.PathValue("name")) })
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10}
	return &controlSocket{path: path, l: l, server: server, done: make(chan struct{})}, nil
}

func (c *controlSocket) serve() {
	if c.l == nil {
		return
	}
	c.served = true
	go func() {
		_ = c.server.Serve(c.l) // returns after close
		close(c.done)
	}()
}

// close returns when no request is running.
func (c *controlSocket) close() {
	if c.l == nil {
		return
	}
	defer os.Remove(filepath.Dir(c.path)) // fails if other sockets remain
	if !c.served {
		_ = c.l.Close() // removes the socket
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	if c.server.Shutdown(ctx) != nil {
		_ = c.server.Close()
	}
	<-c.done
}

// controlResponse is the response on the socket.
type controlResponse struct {
	Node  *Node  `json:"node,omitempty"`
	Error string `json:"error,omitempty"`
}

func respond(life context.Context, w http.ResponseWriter, r *http.Request, act func(context.Context, *http.Request) (Node, error)) {
	// It is done even if the client disconnects.
	ctx, cancel := context.WithTimeout(life, startTimeout)
	defer cancel()
	row, err := act(ctx, r)
	result := controlResponse{Node: &row}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		result = controlResponse{Error: err.Error()}
		w.WriteHeader(http.StatusInternalServerError)
	}
	_ = json.NewEncoder(w).Encode(result) // the client may have disconnected
}

// command returns the command line that does something to node i of this cluster.
func (d *supervisor) command(verb string, i int) string {
	binary := d.binary
	if found, err := exec.LookPath("quorate"); err == nil && sameFile(found, binary) {
		binary = "quorate"
	}
	words := []string{binary, "dev", verb, localcluster.Name(i)}
	if d.o.Port != DefaultPort {
		words = append(words, "--port", strconv.Itoa(d.o.Port))
	}
	return shellWords(words...)
}

func sameFile(a, b string) bool {
	one, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(one, other)
}

// number returns the number of a node that was not removed.
func (d *supervisor) number(name string) (int, error) {
	for _, i := range d.live() {
		if localcluster.Name(i) == name {
			return i, nil
		}
	}
	names := make([]string, 0, d.cluster.Count())
	for _, i := range d.live() {
		names = append(names, localcluster.Name(i))
	}
	return 0, fmt.Errorf("no node is called %q: there are %s", name, strings.Join(names, ", "))
}

// kill ends a node as a crash would. The loop in reportDeaths reports it.
func (d *supervisor) kill(name string) (Node, error) {
	i, err := d.number(name)
	if err != nil {
		return Node{}, err
	}
	if err := d.cluster.Kill(i); err != nil {
		return Node{}, err
	}
	return d.rows(i)[0], nil
}

// restart starts a node that has ended, and waits until it serves.
func (d *supervisor) restart(ctx, life context.Context, name string) (Node, error) {
	d.adding.Lock()
	defer d.adding.Unlock()
	i, err := d.number(name)
	if err != nil {
		return Node{}, err
	}
	c, err := d.client(0)
	if err != nil {
		return Node{}, err
	}
	defer c.Close()
	if err := d.cluster.Start(i); err != nil {
		return Node{}, err
	}
	d.watch(life, i)
	err = d.cluster.PollNode(ctx, i, 100*time.Millisecond, func(ctx context.Context) error {
		return c.Ready(ctx, d.cluster.Endpoint(i))
	})
	return d.rows(i)[0], err
}
