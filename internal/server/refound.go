package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

// Recovered describes the new cluster that a recovery made of one node.
type Recovered struct {
	Old, Cluster string // cluster ids
	Node         kv.NodeID
	Lost         []string // names of the other nodes
	Shards       []RecoveredShard
}

// RecoveredShard is one shard of a recovered cluster.
type RecoveredShard struct {
	ID         kv.ShardID
	Start, End []byte
	Keys       int64
	Empty      bool   // this node held nothing of it
	Missing    string // what it may lack; "" = nothing
}

// recoveryFile is in a data directory from the beginning of a recovery to its end.
const recoveryFile = "recovery.json"

// recoverySteps bounds how often the shards are put in order.
const recoverySteps = 10_000

// recoveryRecord is what a recovery has to know if it is repeated after a crash.
type recoveryRecord struct {
	Old     string                `json:"old_cluster"`
	Cluster string                `json:"cluster"`
	Lost    []string              `json:"lost,omitempty"`
	Missing map[kv.ShardID]string `json:"missing,omitempty"`
	// Age is the generation that a shard had before it was split here, and that of its
	// parent for one that such a split has made.
	Age   map[kv.ShardID]uint64 `json:"age,omitempty"`
	Empty map[kv.ShardID]bool   `json:"empty,omitempty"` // made here
}

// recovery makes a stopped node the only one of a new cluster. It runs the node's
// replicas without a network, each as the only voter of its shard.
type recovery struct {
	n    *Node
	path string

	mu     sync.Mutex
	record recoveryRecord
}

// Recover makes the node in dataDir, which must not run, a cluster of one with all data that it
// holds. Missing ranges are created empty. The other nodes of its cluster can never come back with
// their data. Recover calls confirm before it changes anything. After a failure or a crash, the
// same call continues.
func Recover(ctx context.Context, dataDir string, log *slog.Logger, confirm func(cluster string, node kv.NodeID) error) (*Recovered, error) {
	config := Config{DataDir: dataDir}.Defaulted()
	config.Timing.Heartbeat, config.Timing.Election = 200*time.Millisecond, 200*time.Millisecond // no other node takes part
	r := &recovery{n: &Node{
		config: config, log: log, fatal: make(chan error, 1),
		world: World{FS: engine.DiskFS(), OnDisk: true, Now: time.Now, Logger: log},
	}}
	out, err := r.run(ctx, confirm)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err = errors.Join(err, r.n.Close(closing)); err != nil {
		return nil, err
	}
	// All of it is on disk: the node may be started again.
	return out, errors.Join(r.n.world.FS.Remove(r.path), engine.SyncDir(r.n.world.FS, dataDir))
}

func (r *recovery) run(ctx context.Context, confirm func(string, kv.NodeID) error) (*Recovered, error) {
	n := r.n
	if _, err := n.world.FS.Stat(n.world.FS.PathJoin(n.config.DataDir, identityFile)); err != nil {
		return nil, fmt.Errorf("no node has its data in %s: %w", n.config.DataDir, err)
	}
	if err := n.openDataDir(); err != nil {
		return nil, err
	}
	if err := r.begin(confirm); err != nil {
		return nil, err
	}
	if err := r.start(ctx); err != nil {
		return nil, err
	}
	if err := r.arrange(ctx); err != nil {
		return nil, err
	}
	return r.refound(ctx)
}

// begin reads the record of a recovery that was cut off, or asks and writes a new one.
func (r *recovery) begin(confirm func(string, kv.NodeID) error) error {
	n := r.n
	r.path = n.world.FS.PathJoin(n.config.DataDir, recoveryFile)
	data, err := readFile(n.world.FS, r.path)
	if err == nil {
		n.log.Info("going on with a recovery that was not finished")
		return json.Unmarshal(data, &r.record)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	old := n.identity.ClusterID()
	if old == "" {
		return fmt.Errorf("the node in %s does not belong to a cluster yet: there is nothing to recover", n.config.DataDir)
	}
	if err := confirm(old, n.identity.Node()); err != nil {
		return err
	}
	var raw [16]byte
	if _, err := rand.Read(raw[:]); err != nil {
		return err
	}
	r.record = recoveryRecord{Old: old, Cluster: hex.EncodeToString(raw[:])}
	return r.save(func() {})
}

// save changes the record and writes it.
func (r *recovery) save(change func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	data, err := json.MarshalIndent(&r.record, "", "  ")
	if err != nil {
		return err
	}
	return engine.WriteFileSynced(r.n.world.FS, r.path, append(data, '\n'))
}

// start runs the node's replicas, alone.
func (r *recovery) start(ctx context.Context) error {
	n := r.n
	if err := n.openStorage(); err != nil {
		return err
	}
	n.mesh = isolated(n.identity.Node())
	opts := n.hostOptions()
	opts.Alone = r.parted
	var err error
	if n.host, err = raftnode.Open(ctx, opts); err != nil {
		return fmt.Errorf("start replicas: %w", err)
	}
	nothing := meta.NewMachine()
	return n.shards.Start(n.host, nothing.State)
}

// parted records what a replica may lack, judged by the former members of its shard.
func (r *recovery) parted(id kv.ServerID, members []kv.Member) error {
	votes, voters := false, 0
	for _, m := range members {
		if m.Voter {
			voters++
			votes = votes || m.ID == id
		}
	}
	why := "writes that had not reached this node"
	switch {
	case votes && voters == 1:
		return nil
	case !votes:
		why = "writes that had not reached this node, which held a copy without a vote"
	}
	return r.save(func() { put(&r.record.Missing, id.Shard, why) })
}

func put[V any](m *map[kv.ShardID]V, shard kv.ShardID, v V) {
	if *m == nil {
		*m = map[kv.ShardID]V{}
	}
	(*m)[shard] = v
}

// settle waits until every replica leads its shard and has applied all it has. Replicas
// that never received anything are removed.
func (r *recovery) settle(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		waits, err := r.unsettled(ctx)
		if err != nil || waits == "" {
			return err
		}
		select {
		case <-tick.C:
		case err := <-r.n.fatal:
			return err
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", waits, ctx.Err())
		}
	}
}

// unsettled returns what is waited for, "" if nothing is.
func (r *recovery) unsettled(ctx context.Context) (string, error) {
	n := r.n
	for _, replica := range n.host.Replicas() {
		s := replica.Status()
		switch {
		case s.Failure != "":
			return "", fmt.Errorf("the replica of shard %s cannot be used: %s", s.ID.Shard, s.Failure)
		case s.LeaderReady:
		case replica.Blank() && s.ID.Shard == kv.MetaShard:
			return "", errors.New("this node holds no copy of the cluster's own state yet: recover another one")
		case replica.Blank():
			n.log.Info("removing a replica that never received anything", "shard", s.ID.Shard.String())
			return "a replica is removed", n.host.Destroy(ctx, s.ID)
		default:
			return "shard " + s.ID.Shard.String() + " has no leader yet", nil
		}
	}
	absorbed, err := n.db.Absorbed()
	if err != nil || len(absorbed) > 0 {
		return "a merge is being finished", err
	}
	states, err := n.db.Replicas()
	for _, shard := range states {
		if _, ok := n.host.Replica(shard); !ok {
			return "the replica of shard " + shard.String() + " is being made", err
		}
	}
	return "", err
}

// arrange makes exactly one shard own each key: newer shards take their range from older ones, and
// missing ranges are created empty.
func (r *recovery) arrange(ctx context.Context) error {
	for range recoverySteps {
		if err := r.settle(ctx); err != nil {
			return err
		}
		done, err := r.arrangeOnce(ctx)
		if done || err != nil {
			return err
		}
	}
	return errors.New("the shards on this node do not fit together")
}

// shards returns the node's data replicas and their machines.
func (r *recovery) machines() (map[kv.ShardID]shards.Machine, []held) {
	machines, all := map[kv.ShardID]shards.Machine{}, []held(nil)
	for _, replica := range r.n.host.Replicas() {
		m, ok := replica.Machine().(shards.Machine)
		if !ok {
			continue
		}
		d, shard := m.Descriptor(), replica.ID().Shard
		machines[shard] = m
		all = append(all, held{shard: shard, generation: cmp.Or(r.record.Age[shard], d.Generation), span: span{d.Start, d.End}})
	}
	return machines, all
}

func (r *recovery) arrangeOnce(ctx context.Context) (done bool, err error) {
	machines, all := r.machines()
	actions := r.n.shards.Actions()
	for shard, m := range machines {
		if index, _ := m.Frozen(); index > 0 { // for a merge that no node will continue
			return false, actions.Unfreeze(ctx, shard, index)
		}
	}
	c := coverOf(all)
	for _, shard := range c.outdated {
		r.n.log.Info("removing the replica of a shard that newer ones have replaced", "shard", shard.String())
		replica, _ := r.n.host.Replica(shard)
		return false, actions.Destroy(ctx, replica.ID())
	}
	for _, h := range all {
		key, cut := c.cuts[h.shard]
		if !cut {
			continue
		}
		if machines[h.shard].Descriptor().Keyspace != nil { // it never splits, so it was dropped before the newer shard came
			return false, r.endKeyspace(ctx, h)
		}
		child, err := r.freshShard()
		if err != nil {
			return false, err
		}
		if err := r.save(func() {
			put(&r.record.Age, h.shard, h.generation)
			put(&r.record.Age, child, h.generation)
			put(&r.record.Missing, child, "everything since the shard was split: it is older than its neighbours")
		}); err != nil {
			return false, err
		}
		return false, actions.Split(ctx, placement.SplitOrder{Shard: h.shard, Generation: machines[h.shard].Descriptor().Generation, Child: child, Key: key})
	}
	if len(c.gaps) == 0 {
		return true, nil
	}
	return false, r.fill(ctx, c.gaps[0], all)
}

func (r *recovery) endKeyspace(ctx context.Context, h held) error {
	if err := r.save(func() { put(&r.record.Age, h.shard, h.generation) }); err != nil { // dropping raises the generation
		return err
	}
	return r.n.shards.EndKeyspace(ctx, h.shard)
}

// recoverKeyspaces keeps the keyspaces from repeating revisions that were lost.
func (r *recovery) recoverKeyspaces(ctx context.Context) error {
	_, all := r.machines()
	for _, h := range all {
		if err := r.n.shards.RecoverKeyspace(ctx, h.shard); err != nil {
			return err
		}
	}
	return nil
}

// freshShard returns a shard id that was never used, as far as this node can know. Also
// of what was destroyed here a record is left.
func (r *recovery) freshShard() (kv.ShardID, error) {
	next := r.n.machine.State().NextShard()
	records, err := r.n.logs.Records()
	for _, stored := range records {
		next = max(next, stored.ID.Shard+1)
	}
	for shard := range r.record.Age { // a split that was cut off
		next = max(next, shard+1)
	}
	for shard := range r.record.Empty {
		next = max(next, shard+1)
	}
	return next, err
}

// fill makes an empty shard for keys that no replica here has.
func (r *recovery) fill(ctx context.Context, gap span, all []held) error {
	shard, err := r.freshShard()
	if err != nil {
		return err
	}
	generation := uint64(1)
	for _, h := range all {
		generation = max(generation, h.generation+1)
	}
	if err := r.save(func() { put(&r.record.Empty, shard, true) }); err != nil {
		return err
	}
	id := kv.ServerID{Node: r.n.identity.Node(), Shard: shard, Incarnation: 1}
	members := []kv.Member{{ID: id, Voter: true}}
	return r.n.shards.Replicas().Create(ctx, placement.ReplicaSpec{
		ID: id, Members: members,
		Descriptor: &kvpb.ShardDescriptor{Shard: uint64(shard), Generation: generation, Start: gap.start, End: gap.end, Replicas: kv.DescribeMembers(members)},
	})
}

// refound writes the new cluster into the meta shard and then into the node's identity.
func (r *recovery) refound(ctx context.Context) (*Recovered, error) {
	n := r.n
	state := n.machine.State()
	self := n.identity.Node()
	if state.ClusterID() != r.record.Cluster {
		if err := r.save(func() { r.compare(state) }); err != nil {
			return nil, err
		}
	}
	if err := r.recoverKeyspaces(ctx); err != nil {
		return nil, err
	}
	out := &Recovered{Old: r.record.Old, Cluster: r.record.Cluster, Node: self, Lost: r.record.Lost}
	var reports []*metapb.DescriptorReport
	machines, _ := r.machines()
	for shard, m := range machines {
		replica, _ := n.host.Replica(shard)
		members, index, err := replica.AppliedMembers()
		if err != nil {
			return nil, err
		}
		d := m.Descriptor()
		d.Replicas = kv.DescribeMembers(members)
		reports = append(reports, &metapb.DescriptorReport{Shard: d, ConfigIndex: index})
		out.Shards = append(out.Shards, RecoveredShard{
			ID: shard, Start: d.Start, End: d.End, Keys: m.Stats().Keys, Empty: r.record.Empty[shard], Missing: r.record.Missing[shard],
		})
	}
	slices.SortFunc(out.Shards, func(a, b RecoveredShard) int { return slices.Compare(a.Start, b.Start) })
	slices.SortFunc(reports, func(a, b *metapb.DescriptorReport) int { return cmp.Compare(a.Shard.Shard, b.Shard.Shard) })
	if err := placement.Recover(ctx, n.shards.Meta(), r.record.Cluster, self, reports); err != nil {
		return nil, fmt.Errorf("found the new cluster: %w", err)
	}
	return out, n.identity.moveTo(r.record.Cluster)
}

// compare records which nodes are lost, and which replicas are behind what the meta shard knew of
// their shards.
func (r *recovery) compare(state *meta.State) {
	r.record.Lost = nil
	for _, member := range state.Members() {
		if kv.NodeID(member.Id) != r.n.identity.Node() {
			r.record.Lost = append(r.record.Lost, member.Name)
		}
	}
	machines, all := r.machines()
	for _, h := range all {
		known := state.Shard(h.shard)
		if known == nil || r.record.Missing[h.shard] == "" {
			continue
		}
		// The log that this node had ended right before the configuration that it has now.
		if known.Current.Generation > h.generation || known.ConfigIndex >= machines[h.shard].Applied().ConfigIndex {
			put(&r.record.Missing, h.shard, "writes of a longer time: this node was behind when it was cut off")
		}
	}
}

// refuseHalfRecovered returns an error if a recovery of the data directory was not
// finished.
func (n *Node) refuseHalfRecovered() error {
	_, err := n.world.FS.Stat(n.world.FS.PathJoin(n.config.DataDir, recoveryFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, fmt.Errorf("a recovery of %s was not finished: run quorate recover --data-dir %s again", n.config.DataDir, n.config.DataDir))
}

// isolated is the mesh of a node that reaches no other.
type isolated kv.NodeID

var _ Mesh = isolated(0)

func (i isolated) Self() kv.NodeID { return kv.NodeID(i) }

func (isolated) Start() error                     { return nil }
func (isolated) Close()                           {}
func (isolated) Handle(peer.Method, peer.Handler) {}
func (isolated) OnUnreachable(func(kv.NodeID))    {}

func (isolated) Send(to kv.NodeID, _ peer.Method, _ []byte, _ time.Time, done func([]byte, error)) {
	done(nil, errIsolated(to.String()))
}

func (isolated) Dial(_ context.Context, address string, _ peer.Method, _ []byte) (kv.NodeID, []byte, error) {
	return 0, nil, errIsolated(address)
}

func errIsolated(to string) error {
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "%s: this node is being recovered and reaches no other", to)
}
