// Package recovery makes a stopped node the only one of a new cluster, with all data that it holds.
// server.Recover opens the node for it.
package recovery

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

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// Result describes the new cluster that a recovery made of one node.
type Result struct {
	Old, Cluster string // cluster ids
	Node         kv.NodeID
	Lost         []string // names of the other nodes
	Shards       []Shard
}

// Shard is one shard of a recovered cluster.
type Shard struct {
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

// Identity is the identity of the node's data directory.
type Identity interface {
	Node() kv.NodeID
	ClusterID() string
	// MoveTo replaces the cluster durably.
	MoveTo(cluster string) error
}

// Confirm is asked before a recovery changes anything. An error cancels it.
type Confirm func(cluster string, node kv.NodeID) error

// Parts are the running parts of the node.
type Parts struct {
	Host   *raftnode.Host
	Store  *store.DB
	Logs   *raftnode.NodeLogs
	Shards *shards.Set
	Meta   func() *meta.State
	Fatal  <-chan error // receives an error if the storage fails
}

// Recovery is one recovery of a data directory.
type Recovery struct {
	Parts
	fs       engine.FS
	path     string
	identity Identity
	log      *slog.Logger

	mu     sync.Mutex
	record recoveryRecord
}

// Begin reads the record of a recovery that was interrupted, or calls confirm and writes a new one. The
// directory must be locked.
func Begin(fsys engine.FS, dir string, id Identity, log *slog.Logger, confirm Confirm) (*Recovery, error) {
	r := &Recovery{fs: fsys, path: fsys.PathJoin(dir, recoveryFile), identity: id, log: log}
	data, err := reread.ReadFile(fsys, r.path)
	if err == nil {
		log.Info("going on with a recovery that was not finished")
		return r, json.Unmarshal(data, &r.record)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	old := id.ClusterID()
	if old == "" {
		return nil, fmt.Errorf("the node in %s does not belong to a cluster yet: there is nothing to recover", dir)
	}
	if err := confirm(old, id.Node()); err != nil {
		return nil, err
	}
	var raw [16]byte
	if _, err := rand.Read(raw[:]); err != nil {
		return nil, err
	}
	return r, r.save(func() { r.record = recoveryRecord{Old: old, Cluster: hex.EncodeToString(raw[:])} })
}

// Run arranges the shards and founds the new cluster. Each replica must be the only voter of its shard.
func (r *Recovery) Run(ctx context.Context, p Parts) (*Result, error) {
	r.Parts = p
	if err := r.arrange(ctx); err != nil {
		return nil, err
	}
	return r.foundCluster(ctx)
}

// Finish lets the node start again. Call it after Run, once the node is closed and all is on disk.
func Finish(fsys engine.FS, dir string) error {
	return errors.Join(fsys.Remove(fsys.PathJoin(dir, recoveryFile)), engine.SyncDir(fsys, dir))
}

// RefuseUnfinished returns an error if a recovery of a data directory was not finished.
func RefuseUnfinished(fsys engine.FS, dir string) error {
	_, err := fsys.Stat(fsys.PathJoin(dir, recoveryFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, fmt.Errorf("a recovery of %s was not finished: run quorate recover --data-dir %s again", dir, dir))
}

// save changes the record and writes it.
func (r *Recovery) save(change func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	data, err := json.MarshalIndent(&r.record, "", "  ")
	if err != nil {
		return err
	}
	return engine.WriteFileSynced(r.fs, r.path, append(data, '\n'))
}

// NoteMembers records what a replica may lack, judged by the former members of its shard.
func (r *Recovery) NoteMembers(id kv.ServerID, members []kv.Member) error {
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
func (r *Recovery) settle(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		waits, err := r.unsettled(ctx)
		if err != nil || waits == "" {
			return err
		}
		select {
		case <-tick.C:
		case err := <-r.Fatal:
			return err
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", waits, ctx.Err())
		}
	}
}

// unsettled returns what is waited for, "" if nothing is.
func (r *Recovery) unsettled(ctx context.Context) (string, error) {
	for _, replica := range r.Host.Replicas() {
		s := replica.Status()
		switch {
		case s.Failure != "":
			return "", fmt.Errorf("the replica of shard %s cannot be used: %s", s.ID.Shard, s.Failure)
		case s.LeaderReady:
		case replica.Blank() && s.ID.Shard == kv.MetaShard:
			return "", errors.New("this node holds no copy of the cluster's own state yet: recover another one")
		case replica.Blank():
			r.log.Info("removing a replica that never received anything", "shard", s.ID.Shard.String())
			return "a replica is removed", r.Host.Destroy(ctx, s.ID)
		default:
			return "shard " + s.ID.Shard.String() + " has no leader yet", nil
		}
	}
	absorbed, err := r.Store.Absorbed()
	if err != nil || len(absorbed) > 0 {
		return "a merge is being finished", err
	}
	states, err := r.Store.Replicas()
	for _, shard := range states {
		if _, ok := r.Host.Replica(shard); !ok {
			return "the replica of shard " + shard.String() + " is being made", err
		}
	}
	return "", err
}

// arrange makes exactly one shard own each key: newer shards take their range from older ones, and
// missing ranges are created empty.
func (r *Recovery) arrange(ctx context.Context) error {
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

// machines returns the node's data replicas and their machines.
func (r *Recovery) machines() (map[kv.ShardID]shards.Machine, []localShard) {
	machines, all := map[kv.ShardID]shards.Machine{}, []localShard(nil)
	for _, replica := range r.Host.Replicas() {
		m, ok := replica.Machine().(shards.Machine)
		if !ok {
			continue
		}
		d, shard := m.Descriptor(), replica.ID().Shard
		machines[shard] = m
		all = append(all, localShard{shard: shard, generation: cmp.Or(r.record.Age[shard], d.Generation), Span: kv.Span{Start: d.Start, End: d.End}})
	}
	return machines, all
}

func (r *Recovery) arrangeOnce(ctx context.Context) (done bool, err error) {
	machines, all := r.machines()
	actions := r.Shards.Actions()
	for shard, m := range machines {
		if index, _ := m.Frozen(); index > 0 { // for a merge that no node will continue
			return false, actions.Unfreeze(ctx, shard, index)
		}
	}
	c := coverOf(all)
	for _, shard := range c.outdated {
		r.log.Info("removing the replica of a shard that newer ones have replaced", "shard", shard.String())
		replica, _ := r.Host.Replica(shard)
		return false, actions.Destroy(ctx, replica.ID())
	}
	for _, h := range all {
		key, cut := c.splitKeys[h.shard]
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

func (r *Recovery) endKeyspace(ctx context.Context, h localShard) error {
	if err := r.save(func() { put(&r.record.Age, h.shard, h.generation) }); err != nil { // dropping raises the generation
		return err
	}
	return r.Shards.EndKeyspace(ctx, h.shard)
}

// recoverKeyspaces keeps the keyspaces from repeating revisions that were lost.
func (r *Recovery) recoverKeyspaces(ctx context.Context) error {
	_, all := r.machines()
	for _, h := range all {
		if err := r.Shards.RecoverKeyspace(ctx, h.shard); err != nil {
			return err
		}
	}
	return nil
}

// freshShard returns a shard id that was never used, as far as this node can know. Also
// of what was destroyed here a record is left.
func (r *Recovery) freshShard() (kv.ShardID, error) {
	next := r.Meta().NextShard()
	records, err := r.Logs.Records()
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
func (r *Recovery) fill(ctx context.Context, gap kv.Span, all []localShard) error {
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
	id := kv.ServerID{Node: r.identity.Node(), Shard: shard, Incarnation: 1}
	members := []kv.Member{{ID: id, Voter: true}}
	return r.Shards.Replicas().Create(ctx, placement.ReplicaSpec{
		ID: id, Members: members,
		Descriptor: &kvpb.ShardDescriptor{Shard: uint64(shard), Generation: generation, Start: gap.Start, End: gap.End, Replicas: kv.DescribeMembers(members)},
	})
}

// foundCluster writes the new cluster into the meta shard and then into the node's identity.
func (r *Recovery) foundCluster(ctx context.Context) (*Result, error) {
	state := r.Meta()
	self := r.identity.Node()
	if state.ClusterID() != r.record.Cluster {
		if err := r.save(func() { r.compare(state) }); err != nil {
			return nil, err
		}
	}
	if err := r.recoverKeyspaces(ctx); err != nil {
		return nil, err
	}
	out := &Result{Old: r.record.Old, Cluster: r.record.Cluster, Node: self, Lost: r.record.Lost}
	var reports []*metapb.DescriptorReport
	machines, _ := r.machines()
	for shard, m := range machines {
		replica, _ := r.Host.Replica(shard)
		members, index, err := replica.AppliedMembers()
		if err != nil {
			return nil, err
		}
		d := m.Descriptor()
		d.Replicas = kv.DescribeMembers(members)
		reports = append(reports, &metapb.DescriptorReport{Shard: d, ConfigIndex: index})
		out.Shards = append(out.Shards, Shard{
			ID: shard, Start: d.Start, End: d.End, Keys: m.Stats().Keys, Empty: r.record.Empty[shard], Missing: r.record.Missing[shard],
		})
	}
	slices.SortFunc(out.Shards, func(a, b Shard) int { return slices.Compare(a.Start, b.Start) })
	slices.SortFunc(reports, func(a, b *metapb.DescriptorReport) int { return cmp.Compare(a.Shard.Shard, b.Shard.Shard) })
	if err := placement.Recover(ctx, r.Shards.Meta(), r.record.Cluster, self, reports); err != nil {
		return nil, fmt.Errorf("found the new cluster: %w", err)
	}
	return out, r.identity.MoveTo(r.record.Cluster)
}

// compare records which nodes are lost, and which replicas are behind what the meta shard knew of
// their shards.
func (r *Recovery) compare(state *meta.State) {
	r.record.Lost = nil
	for _, member := range state.Members() {
		if kv.NodeID(member.Id) != r.identity.Node() {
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
