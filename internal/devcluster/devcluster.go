// Package devcluster runs the cluster of `quorate dev`. It starts a process for each node, records
// added and removed nodes in the data directory, creates the secret, and reports nodes that stop.
// Other processes add, start and kill nodes through a control socket.
//
// Package localcluster starts and stops the processes themselves.
package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

const (
	// DefaultPort is the HTTP port of the first node, unless the user chooses another.
	DefaultPort = 7001
	// PeerPortOffset is the distance from a node's HTTP port to its peer port.
	PeerPortOffset = 100

	startTimeout = 90 * time.Second
	stopTimeout  = 20 * time.Second
)

// Options describe a cluster. The caller validates them.
type Options struct {
	Nodes             int
	NodesGiven        bool // the user set Nodes, so an existing cluster grows to that number
	Port              int  // HTTP port of the first node
	EtcdPort          int  // for etcd's clients at the first node; 0 = none
	Shards            int
	ReplicationFactor int
	DataDir           string        // "" for a temporary directory
	Zones             []string      // assigned to the nodes in turn
	Delay             time.Duration // the round trip between nodes of different zones
	ServeArgs         []string      // more flags for every node
	Insecure          bool          // no cluster secret
	Auth              bool          // clients need tokens
	TLS               bool          // clients use HTTPS
	OwnSecret         bool          // the nodes inherit a cluster secret from the environment
	OwnAuthority      []byte        // the authority of that secret, as PEM
}

// Run runs the cluster until ctx ends, and then stops its nodes. The nodes run this process's
// binary. The table of nodes goes to stdout, messages to stderr.
func Run(ctx context.Context, o Options, stdout, stderr io.Writer) error {
	dir, cleanup, err := dataDir(o.DataDir)
	if err != nil {
		return err
	}
	defer cleanup()
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	d, err := newSupervisor(o, dir, binary, stdout, stderr)
	if err != nil {
		return err
	}
	runErr := d.run(ctx)
	// The signal has ended ctx, but stopping needs time.
	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	fmt.Fprintln(stderr, "stopping")
	return errors.Join(runErr, d.cluster.StopAll(stopCtx))
}

// dataDir returns the folder to use and a function that removes it if it is temporary.
func dataDir(wanted string) (string, func(), error) {
	if wanted != "" {
		dir, err := filepath.Abs(wanted)
		return dir, func() {}, err
	}
	dir, err := os.MkdirTemp("", "quorate-dev-")
	return dir, func() { _ = os.RemoveAll(dir) }, err
}
