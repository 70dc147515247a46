package meta

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// CheckConfig returns an error unless the settings are valid.
func CheckConfig(c kv.ClusterConfig) error {
	if err := c.Validate(); err != nil {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%s", err)
	}
	return nil
}

// growBytesAbsent is the grow_bytes of settings that do not store it. Only another value needs kv.Level4.
const growBytesAbsent = 16 << 30

func ConfigToProto(c kv.ClusterConfig) *metapb.ClusterConfig {
	var grow *int64
	if c.GrowBytes != growBytesAbsent {
		grow = &c.GrowBytes
	}
	var slow *int64 // the default is not stored, so that clusters before kv.Level4 can have it
	if c.SlowThreshold != slowThresholdDefault {
		slow = proto.Int64(int64(c.SlowThreshold))
	}
	return &metapb.ClusterConfig{
		Revision: c.Revision, ReplicationFactor: uint32(c.ReplicationFactor), DeadGraceMs: time.Duration(c.DeadGrace).Milliseconds(),
		HistoryMs: time.Duration(c.History).Milliseconds(), BackupEveryMs: time.Duration(c.BackupEvery).Milliseconds(),
		SplitBytes: c.SplitBytes, SplitLoad: c.SplitLoad, MergeBytes: c.MergeBytes, AutoBalance: c.AutoBalance,
		LeaderZone: c.LeaderZone, SnapshotRate: c.SnapshotRate, GrowBytes: grow,
		MovesPerNode: uint32(c.MovesPerNode), MovesPerCluster: uint32(c.MovesPerCluster), AutoFinalize: c.AutoFinalize,
		SlowThresholdNs: slow,
	}
}

func ConfigFromProto(c *metapb.ClusterConfig) kv.ClusterConfig {
	grow := int64(growBytesAbsent)
	if c != nil && c.GrowBytes != nil {
		grow = *c.GrowBytes
	}
	return kv.ClusterConfig{
		Revision: c.GetRevision(), ReplicationFactor: int(c.GetReplicationFactor()),
		DeadGrace: durationOf(c.GetDeadGraceMs(), kv.DeadGraceMax),
		// Settings that were stored at kv.Level1 have no history.
		History:     cmp.Or(durationOf(c.GetHistoryMs(), kv.HistoryMax), kv.DefaultClusterConfig().History),
		BackupEvery: durationOf(c.GetBackupEveryMs(), kv.BackupEveryMax),
		SplitBytes:  c.GetSplitBytes(), SplitLoad: c.GetSplitLoad(), MergeBytes: c.GetMergeBytes(), AutoBalance: c.GetAutoBalance(),
		LeaderZone: c.GetLeaderZone(), SnapshotRate: c.GetSnapshotRate(), GrowBytes: grow,
		MovesPerNode: int(c.GetMovesPerNode()), MovesPerCluster: int(c.GetMovesPerCluster()), AutoFinalize: c.GetAutoFinalize(),
		SlowThreshold: slowThresholdOf(c),
	}
}

var slowThresholdDefault = kv.DefaultClusterConfig().SlowThreshold

func slowThresholdOf(c *metapb.ClusterConfig) kv.Duration {
	if c == nil || c.SlowThresholdNs == nil {
		return slowThresholdDefault
	}
	return kv.Duration(*c.SlowThresholdNs)
}

// durationOf returns a stored duration. One above the limit stays invalid and does not overflow.
func durationOf(ms int64, limit time.Duration) kv.Duration {
	return kv.Duration(min(max(ms, 0), limit.Milliseconds()+1)) * kv.Duration(time.Millisecond)
}

// Config returns the settings of the cluster.
func (s *State) Config() kv.ClusterConfig { return ConfigFromProto(s.config) }

// WithConfig returns the state as it would be with other settings.
func (s *State) WithConfig(c kv.ClusterConfig) *State {
	next := *s
	next.config = ConfigToProto(c)
	return &next
}

// foundConfig returns the settings that a cluster is founded with, or an error if they are
// invalid.
func foundConfig(set *metapb.Settings) (*metapb.ClusterConfig, error) {
	if set.Config == nil {
		c := kv.DefaultClusterConfig()
		c.ReplicationFactor = int(set.ReplicationFactor)
		return ConfigToProto(c), nil
	}
	config := proto.CloneOf(set.Config)
	config.Revision, config.ReplicationFactor = 1, set.ReplicationFactor
	return config, CheckConfig(ConfigFromProto(config))
}

// setConfig replaces the settings, if c was made from the newest ones.
func (s *draft) setConfig(c *metapb.ClusterConfig, at int64) *metapb.Result {
	switch {
	case s.clusterID == "":
		return refuse(kv.CodeConflict, "the cluster is not founded yet")
	case c.GetRevision() != s.config.GetRevision():
		r := refuse(kv.CodeConditionFailed, "the settings are at revision %d, not %d: they were changed in between", s.config.GetRevision(), c.GetRevision())
		r.Error.Version = s.config.GetRevision()
		return r
	}
	if err := CheckConfig(ConfigFromProto(c)); err != nil {
		return &metapb.Result{Error: kv.ToWire(err)}
	}
	old := s.Config()
	s.config = proto.CloneOf(c)
	s.config.Revision++
	s.event(at, EventConfig, 0, 0, configChanges(old, s.Config()))
	return &metapb.Result{Config: s.config}
}
