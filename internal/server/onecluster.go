package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

// secondClusterFile marks the data directory of a node that has founded a cluster at the address of
// another cluster's node. It holds the explanation. While it exists, the node serves no clients.
const secondClusterFile = "SECOND-CLUSTER"

// secondClusterLogEvery is how often such a node repeats the explanation in its log.
const secondClusterLogEvery = time.Minute

// errSecondCluster ends a run. The next one finds secondClusterFile.
var errSecondCluster = errors.New("this node has founded a second cluster")

func (p *process) secondClusterPath() string {
	return filepath.Join(p.config.DataDir, secondClusterFile)
}

// misdialled is the hook for a member of another cluster that has expected another node at this address.
//
// A node that has always been alone in its cluster is then taken for a replaced machine that could not
// hear the members when it started. A cluster of several nodes only reports it: one address that was
// given to another machine must not stop it.
func (p *process) misdialled(caller peer.PeerInfo) {
	n := p.opened.Load()
	if n == nil {
		return
	}
	n.control.Misdialled(caller.Cluster, caller.Advertise)
	if len(n.machine.State().Nodes()) != 1 || n.identity.ClusterID() == "" || !p.shut.CompareAndSwap(false, true) {
		return
	}
	text := fmt.Sprintf("cluster %s has a node at this address, and this one has founded a second cluster. "+
		"To join the first, stop this node, move its data directory away, and start it with --join %s. "+
		"To keep the second, stop the first or remove its node at this address, then delete %s",
		caller.Cluster, caller.Advertise, p.secondClusterPath())
	if err := engine.WriteFileSynced(n.world.FS, p.secondClusterPath(), []byte(text+"\n")); err != nil {
		n.die(fmt.Errorf("%s: %w", text, err))
		return
	}
	n.die(errSecondCluster)
}

// awaitOneCluster waits until secondClusterFile does not exist, unless ctx ends or the node fails.
// Meanwhile clients are refused, which sends them to other nodes, and the peer port stays open, so that
// the first cluster can report this node.
func (p *process) awaitOneCluster(ctx context.Context) (serve bool, failure error) {
	rarely := rate.Sometimes{Interval: secondClusterLogEvery}
	for {
		text, err := os.ReadFile(p.secondClusterPath())
		if errors.Is(err, fs.ErrNotExist) {
			p.shut.Store(false)
			return true, nil
		}
		rarely.Do(func() {
			p.log.Error("not serving clients: "+strings.TrimSpace(string(text)), "file", p.secondClusterPath())
		})
		select {
		case <-ctx.Done():
			return false, nil
		case err := <-p.node.Fatal():
			return false, err
		case <-time.After(time.Second):
		}
	}
}
