package devcluster

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/task"
)

// nodesMax bounds the nodes of a cluster, including removed ones: peers use the ports
// PeerPortOffset above.
const nodesMax = PeerPortOffset

// removalPause is the time between two looks at whether a dead node was removed.
const removalPause = 2 * time.Second

// clusterRecord is the cluster's record in dev.json in its data directory. Added nodes must be
// started again, removed ones must not.
type clusterRecord struct {
	Founders int          `json:"founders"`
	Nodes    []nodeRecord `json:"nodes"` // all, the founders first
}

type nodeRecord struct {
	Zone    string `json:"zone,omitempty"`
	Removed bool   `json:"removed,omitempty"`
}

// supervisor runs the nodes of one `quorate dev`.
type supervisor struct {
	o       Options
	dir     string
	binary  string
	cluster *localcluster.Cluster
	trust   *tls.Config // for clients of its nodes; nil: they speak plain HTTP
	stdout  io.Writer   // the table
	stderr  io.Writer
	token   rootToken

	adding sync.Mutex // one node is added at a time
	mu     sync.Mutex
	zones  map[int]string // of the nodes that were added; guarded by mu, as is dev.json
	deaths chan int
	tasks  sync.WaitGroup
}

// newSupervisor describes the cluster in the directory's record, or a new one.
func newSupervisor(o Options, dir, binary string, stdout, stderr io.Writer) (*supervisor, error) {
	d := &supervisor{o: o, dir: dir, binary: binary, stdout: stdout, stderr: stderr, zones: map[int]string{}, deaths: make(chan int), token: rootToken{wait: deniedWait}}
	record := clusterRecord{Founders: o.Nodes}
	data, err := os.ReadFile(d.recordPath())
	switch {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		return nil, err
	default:
		record = clusterRecord{}
		if err := json.Unmarshal(data, &record); err != nil || record.Founders < 1 || record.Founders > len(record.Nodes) || len(record.Nodes) > nodesMax {
			return nil, fmt.Errorf("%s is damaged (%v): use another --data-dir", d.recordPath(), err)
		}
		if n := len(record.Nodes); o.NodesGiven && n > o.Nodes {
			fmt.Fprintf(stderr, "the cluster in %s has %d nodes already\n", dir, n)
		}
	}
	secretArgs, err := d.secretArgs()
	if err != nil {
		return nil, err
	}
	tlsArgs, err := d.tlsArgs()
	if err != nil {
		return nil, err
	}
	d.cluster = localcluster.New(localcluster.Options{
		Binary:            binary,
		Nodes:             record.Founders,
		HTTPPort:          o.Port,
		PeerPort:          o.Port + PeerPortOffset,
		DataDir:           dir,
		Shards:            o.Shards,
		ReplicationFactor: o.ReplicationFactor,
		Zones:             o.Zones,
		HTTPS:             o.TLS,
		ExtraArgs:         slices.Concat(secretArgs, tlsArgs, d.authArgs(), d.delayArgs(), o.ServeArgs),
		NodeArgs: func(i int) []string {
			return append(o.etcdArgs(i), "--start-command", d.command("start-node", i), "--stop-command", d.command("kill-node", i))
		},
	})
	for i := d.cluster.Count(); i < len(record.Nodes); i++ {
		d.addNode(record.Nodes[i].Zone)
	}
	for i, n := range record.Nodes {
		if n.Removed {
			d.cluster.Retire(i + 1)
		}
	}
	for i := d.cluster.Count(); i < o.Nodes && o.NodesGiven; i++ {
		d.addNode("")
	}
	if err := d.saveRecord(); err != nil {
		return nil, err
	}
	return d, d.saveLayout()
}

// addNode describes one more node. If no zone is given, it uses the next one in turn.
func (d *supervisor) addNode(zone string) int {
	if zone == "" {
		return d.cluster.Add()
	}
	i := d.cluster.Add("--zone", zone)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.zones[i] = zone
	return i
}

// zone returns the zone of node i, "" if it has none.
func (d *supervisor) zone(i int) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if z := d.zones[i]; z != "" || len(d.o.Zones) == 0 {
		return z
	}
	return d.o.Zones[(i-1)%len(d.o.Zones)]
}

func (d *supervisor) recordPath() string { return filepath.Join(d.dir, "dev.json") }

// saveRecord writes the record, whole or not at all.
func (d *supervisor) saveRecord() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	record := clusterRecord{Founders: d.cluster.Founders()}
	for i := 1; i <= d.cluster.Count(); i++ {
		record.Nodes = append(record.Nodes, nodeRecord{Zone: d.zones[i], Removed: d.cluster.Retired(i)})
	}
	data, err := json.MarshalIndent(record, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(d.recordPath(), append(data, '\n'))
}

// run starts all nodes, waits until they are ready, and supervises them until ctx ends.
func (d *supervisor) run(ctx context.Context) error {
	if err := d.checkPorts(); err != nil {
		return err
	}
	life, end := context.WithCancel(ctx)
	defer d.tasks.Wait()
	control, err := d.listen(life)
	if err != nil {
		fmt.Fprintf(d.stderr, "'quorate dev add-node' is not available: %v\n", err)
		control = &controlSocket{}
	}
	defer control.close()
	defer end()
	if err := d.cluster.StartAll(); err != nil {
		return err
	}
	if err := d.printTable(d.live()...); err != nil {
		return err
	}
	summary, err := d.waitReady(ctx)
	if err == nil {
		err = d.openEtcd(ctx)
	}
	if ctx.Err() != nil {
		return nil // stopped while it was starting
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(d.stdout, "cluster ready: %d nodes, %d shards, replication factor %d, %s\n",
		summary.NodesAlive, summary.Shards, summary.ReplicationFactor, d.cluster.Endpoint(d.live()[0]))
	if d.o.Delay > 0 {
		fmt.Fprintf(d.stdout, "a round trip between zones takes %s\n", d.o.Delay)
	}
	if d.o.EtcdPort != 0 {
		fmt.Fprintf(d.stdout, "etcd's API: %s\n", d.o.etcdAddress(d.live()[0]))
	}
	d.printTrust()
	d.showToken()
	fmt.Fprintf(d.stdout, "web console: %s/\n", d.cluster.Endpoint(d.live()[0]))
	for _, i := range d.live() {
		d.watch(life, i)
	}
	control.serve()
	d.reportDeaths(life)
	return nil
}

// checkPorts returns an error unless the nodes' ports are free.
func (d *supervisor) checkPorts() error {
	for _, i := range d.live() {
		for _, address := range []string{d.cluster.HTTPAddress(i), d.cluster.PeerAddress(i)} {
			l, err := net.Listen("tcp", address)
			if err != nil {
				return fmt.Errorf("%w: choose other ports, such as --port %d", err, d.o.Port%50000+1000)
			}
			if err := l.Close(); err != nil {
				return err
			}
		}
	}
	return nil
}

// live returns the numbers of the nodes that were not removed.
func (d *supervisor) live() []int {
	var out []int
	for i := 1; i <= d.cluster.Count(); i++ {
		if !d.cluster.Retired(i) {
			out = append(out, i)
		}
	}
	return out
}

func (d *supervisor) printTable(nodes ...int) error {
	return printNodes(d.stdout, d.rows(nodes...))
}

// Node is a node in the table and in the response to add-node.
type Node struct {
	Name string `json:"name"`
	PID  int    `json:"pid"`
	Zone string `json:"zone,omitempty"`
	HTTP string `json:"http"`
	Log  string `json:"log"`
}

func (d *supervisor) rows(nodes ...int) []Node {
	var out []Node
	for _, i := range nodes {
		out = append(out, Node{localcluster.Name(i), d.cluster.PID(i), d.zone(i), d.cluster.Endpoint(i), d.cluster.LogPath(i)})
	}
	return out
}

func printNodes(out io.Writer, rows []Node) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	zones := false
	for _, r := range rows {
		zones = zones || r.Zone != ""
	}
	heading, format := "NODE\tPID\tHTTP\tLOG", "%s\t%d\t%s\t%s\n"
	if zones {
		heading = "NODE\tPID\tHTTP\tLOG\tZONE"
	}
	fmt.Fprintln(w, heading)
	for _, r := range rows {
		line := fmt.Sprintf(format, r.Name, r.PID, r.HTTP, r.Log)
		if zones {
			line = strings.TrimSuffix(line, "\n") + "\t" + r.Zone + "\n"
		}
		fmt.Fprint(w, line)
	}
	return w.Flush()
}

// waitReady waits until every node is ready and every shard has a leader.
func (d *supervisor) waitReady(ctx context.Context) (client.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	endpoints := d.cluster.Endpoints()
	if len(endpoints) == 0 {
		return client.Cluster{}, fmt.Errorf("all nodes of the cluster in %s were removed: use another --data-dir", d.dir)
	}
	if err := d.waitToken(ctx); err != nil {
		return client.Cluster{}, err
	}
	c, err := d.client(0)
	if err != nil {
		return client.Cluster{}, err
	}
	defer c.Close()
	for {
		summary, err := d.pollReady(ctx, c)
		if err == nil || !d.retireRemoved(ctx) {
			return summary, err
		}
	}
}

// pollReady waits until every node is ready and every shard has a leader, or one dies.
func (d *supervisor) pollReady(ctx context.Context, c *client.Client) (client.Cluster, error) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	var summary client.Cluster
	var denied time.Time // when the token was first refused
	endpoints := d.cluster.Endpoints()
	err := d.cluster.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) (err error) {
		for _, endpoint := range endpoints {
			if err := c.Ready(ctx, endpoint); err != nil {
				return fmt.Errorf("%s: %w", endpoint, err)
			}
		}
		summary, err = c.Cluster(ctx)
		if client.IsDenied(err) {
			if denied.IsZero() {
				denied = time.Now()
			} else if time.Since(denied) > d.token.wait {
				giveUp(d.tokenDenied(err))
			}
		}
		if err != nil {
			return err
		}
		if summary.NodesAlive < len(endpoints) || summary.Shards == 0 || summary.ShardsWithLeader < summary.Shards {
			return fmt.Errorf("%d of %d nodes alive, %d of %d shards have a leader",
				summary.NodesAlive, len(endpoints), summary.ShardsWithLeader, summary.Shards)
		}
		return nil
	})
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, ctx.Err()) {
		err = cause
	}
	return summary, err
}

// retireRemoved retires stopped nodes that were removed from the cluster, and reports whether
// there are any: dev may have been stopped before it noticed the removal. At a start, a node
// that the others do not know is not necessarily removed: it may never have joined.
func (d *supervisor) retireRemoved(ctx context.Context) (found bool) {
	for _, i := range d.live() {
		if !d.cluster.Running(i) && strings.Contains(d.cluster.LogTail(i, 1), "was removed from the cluster") && d.removed(ctx, i) {
			d.retire(i)
			found = true
		}
	}
	return found
}

// watch waits for the end of node i and reports it, until ctx ends.
func (d *supervisor) watch(ctx context.Context, i int) {
	done := d.cluster.Done(i)
	d.tasks.Go(func() {
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
		select {
		case d.deaths <- i:
		case <-ctx.Done():
		}
	})
}

// reportDeaths prints, until ctx ends, when a node has stopped and how to start it again. It
// retires nodes that were removed from the cluster.
func (d *supervisor) reportDeaths(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case i := <-d.deaths:
			if d.removed(ctx, i) {
				d.retire(i)
				continue
			}
			fmt.Fprintf(d.stderr, "%s stopped: %v. Start it again with:\n  %s\n", localcluster.Name(i), d.cluster.ExitError(i), d.command("start-node", i))
			d.tasks.Go(func() { d.awaitRemoval(ctx, i) })
		}
	}
}

// retire notes that a node was removed from the cluster.
func (d *supervisor) retire(i int) {
	d.cluster.Retire(i)
	fmt.Fprintf(d.stderr, "%s was removed from the cluster\n", localcluster.Name(i))
	if err := d.saveRecord(); err != nil {
		fmt.Fprintf(d.stderr, "cannot save that: %v\n", err)
	}
}

// awaitRemoval looks now and then whether a node that ended has been removed: it may
// be killed first and removed then. It ends when the node runs again. A node that has just started
// may not know itself yet.
func (d *supervisor) awaitRemoval(ctx context.Context, i int) {
	for {
		if !task.Pause(ctx, removalPause) {
			return
		}
		if d.cluster.Running(i) {
			return
		}
		if d.removed(ctx, i) && !d.cluster.Running(i) {
			d.retire(i)
			return
		}
	}
}

// removed asks the other nodes whether node i was removed from the cluster.
func (d *supervisor) removed(ctx context.Context, i int) bool {
	c, err := d.client(3 * time.Second)
	if err != nil {
		return false
	}
	defer c.Close()
	_, err = c.Node(ctx, localcluster.Name(i))
	return client.IsNotFound(err)
}

// add starts one more node and waits until it serves.
func (d *supervisor) add(ctx, life context.Context, zone string) (Node, error) {
	d.adding.Lock()
	defer d.adding.Unlock()
	if d.cluster.Count() >= nodesMax {
		return Node{}, fmt.Errorf("the cluster has had %d nodes, which is the limit", nodesMax)
	}
	c, err := d.client(0)
	if err != nil {
		return Node{}, err
	}
	defer c.Close()
	i := d.addNode(zone)
	if err = d.saveLayout(); err == nil {
		err = d.cluster.Start(i)
	}
	if err == nil {
		err = d.cluster.PollNode(ctx, i, 100*time.Millisecond, func(ctx context.Context) error {
			return c.Ready(ctx, d.cluster.Endpoint(i))
		})
	}
	if err != nil && !d.cluster.Running(i) {
		d.cluster.Retire(i)
		return Node{}, errors.Join(err, d.saveRecord())
	}
	// The process runs, ready or not, so it must be supervised and stopped.
	d.watch(life, i)
	if err := errors.Join(err, d.saveRecord()); err != nil {
		return Node{}, err
	}
	row := d.rows(i)[0]
	fmt.Fprintf(d.stdout, "%s added, pid %d, %s\n", row.Name, row.PID, row.HTTP)
	return row, nil
}
