package server

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/selfcheck"
	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/plan"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/router"
)

// Hooks receive a node's events, for metrics. Any may be nil.
type Hooks struct {
	HTTP      httpd.Hooks
	Router    router.Hooks
	Raft      raftnode.Hooks
	Peer      peer.Hooks
	Placement placement.Hooks
	LogSync   func(took time.Duration)
}

func (n *Node) hostOptions() raftnode.Options {
	hooks := n.world.Hooks.Raft
	hooks.Backlog = func(kv.ServerID) { n.queue.Lacks(admission.LackLog) }
	failed := hooks.Failed
	hooks.Failed = func(id kv.ServerID, err error, storage bool) {
		if failed != nil {
			failed(id, err, storage)
		}
		if storage { // otherwise the node's other replicas go on
			n.die(fmt.Errorf("replica %s: %w", id, err))
		}
	}
	c, t := n.config.Timing, n.world.Timing
	t.Heartbeat, t.Election, t.Commit, t.WriteDeadline = c.Heartbeat, c.Election, c.Commit, c.WriteStall
	o := raftnode.Options{
		Node:    n.identity.Node(),
		Dir:     n.world.FS.PathJoin(n.config.DataDir, "snapshots"),
		FS:      n.world.FS,
		Mesh:    n.mesh,
		Logs:    n.logs,
		Machine: n.machineOf,
		Now:     n.world.Now,
		Timing:  t,
		Logger:  n.log,
		Hooks:   hooks,
		Drop: func(id kv.ServerID) error {
			if id.Shard == kv.MetaShard {
				return nil // in memory, and in the host's own files
			}
			return n.db.DropReplica(id.Shard)
		},
		Ended:        func(shard kv.ShardID) bool { return n.machine.State().Retired(shard) != nil },
		SnapshotRate: n.shards.SnapshotRate(),
		Room:         n.reserve.ForEntries,
		Reserve:      n.reserve,
		LogBudget:    n.reserve.LogBudget,
	}
	o.Scale.MaySleep = func() bool { return n.Level() >= kv.Level4 }
	o.Scale.Delay = func(node kv.NodeID) time.Duration {
		if n.world.Delay == nil {
			return n.queue.Delay()
		}
		return max(n.queue.Delay(), n.world.Delay(node))
	}
	o.Scale.Resume = staging.Resume{
		Large:      n.isLarge,
		ImageBytes: n.imageBytes,
		Streams:    func() bool { return n.Level() >= kv.Level5 },
		WantsSpace: n.disk.WantsSpace,
		Checkpoint: staging.In(n.world.FS, n.world.FS.PathJoin(n.config.DataDir, "store")).Load,
	}
	return o
}

// resumedBytesMin is the size from which an interrupted transfer of a shard continues. A smaller shard
// fills no table, so its receiver has nothing to keep.
const resumedBytesMin = 32 << 20

func (n *Node) isLarge(shard kv.ShardID) bool {
	_, m, err := n.shards.Replica(shard)
	return err == nil && m.Stats().Bytes >= resumedBytesMin
}

// imageRowBytes is about what a key or a remembered request adds to an image, beside keys and values.
const imageRowBytes = 48

func (n *Node) imageBytes(shard kv.ShardID) (int64, bool) {
	_, m, err := n.shards.Replica(shard)
	if err != nil {
		return 0, false
	}
	s := m.Stats()
	return s.Bytes + imageRowBytes*(s.Keys+s.Requests), true
}

// machineOf returns the state machine of a replica.
func (n *Node) machineOf(r raftnode.Record) (raftnode.StateMachine, error) {
	if r.ID.Shard == kv.MetaShard {
		return shards.MetaMachine{Machine: n.machine}, nil
	}
	var initial kvpb.ShardDescriptor
	if err := proto.Unmarshal(r.Payload, &initial); err != nil {
		return nil, fmt.Errorf("record of %s: %w", r.ID, err)
	}
	var config []byte
	if len(r.Members) > 0 && len(selfcheck.Asides(n.world.FS, n.config.DataDir)) == 0 { // a lost state is fetched; its log may not reach back
		config = raftnode.EncodeMembers(slices.SortedFunc(slices.Values(r.Members), func(a, b kv.Member) int {
			return cmp.Compare(a.ID.Node, b.ID.Node)
		}))
	}
	open := n.db.OpenInitial
	if r.FirstLevel {
		open = n.db.OpenFirstLevel
	}
	replica, err := open(r.ID.Shard, &initial, config)
	if err != nil {
		return nil, err
	}
	return shards.Machine{Replica: replica, Load: n.shards.Load()}, nil
}

// diskUsed returns the used and free bytes of the disk for the control plane.
func (n *Node) diskUsed() (used, free int64) {
	d := n.meter.Read()
	return d.UsedBytes, d.FreeBytes
}

// diskUse returns what the disk holds.
func (n *Node) diskUse() kv.DiskUse {
	use := n.disk.Use()
	use.LogBytes = n.raftLog.Stats().DiskBytes
	return use
}

// condition returns what the node reports of itself.
func (n *Node) condition() placement.Condition {
	c := n.checks.Condition()
	if n.world.Problems != nil {
		c.Problems = append(c.Problems, n.world.Problems(n)...)
	}
	return c
}

func (n *Node) controlOptions() placement.Options {
	c := n.config
	points := make([][]byte, 0, len(c.Initial.SplitPoints))
	for _, p := range c.Initial.SplitPoints {
		points = append(points, []byte(p))
	}
	if len(points) == 0 {
		points = plan.EvenSplitPoints(c.Initial.Count)
	}
	hooks := n.world.Hooks.Placement
	hooks.OnReport = n.load.annotate
	return placement.Options{
		Self: placement.Self{
			Name:        c.Name,
			Zone:        c.Zone,
			HTTPAddress: c.HTTP.Advertise,
			PeerAddress: c.Peer.Advertise,
			Release:     c.Release,
			Manual:      c.Manual,
		},
		Join:           c.Join,
		Expect:         c.Expect,
		Machine:        n.machine,
		Identity:       n.identity,
		Meta:           n.shards.Meta(),
		Replicas:       n.shards.Replicas(),
		Actions:        n.shards.Actions(),
		Peers:          controlPeers{routerPeers{n.mesh}, n.relay()},
		SplitPoints:    points,
		Config:         c.Cluster,
		LearnAddresses: n.book.learn,
		LearnLevel:     n.learnLevel,
		Condition:      n.condition,
		Disk:           n.diskUsed,
		Ailments:       n.leadershipObstacles,
		DiskUse:        n.diskUse,
		Now:            n.world.steady(),
		Logger:         n.log,
		Hooks:          hooks,
	}
}

// steady returns the clock for intervals.
func (w World) steady() func() time.Time {
	if w.Steady != nil {
		return w.Steady
	}
	return w.Now
}
