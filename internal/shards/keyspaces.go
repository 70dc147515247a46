package shards

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
)

var _ placement.KeyspaceActions = controlActions{}

// SetKeyspace implements placement.KeyspaceActions.
func (a controlActions) SetKeyspace(ctx context.Context, shard kv.ShardID, generation uint64, k *kvpb.Keyspace) error {
	r, m, err := a.leader(shard)
	if err != nil {
		return err
	}
	result, err := proposeToKeyspace(ctx, r, &kvpb.Command{
		Kind: kvpb.CommandKind_COMMAND_KEYSPACE, Shape: &kvpb.ShapeChange{Generation: generation, Keyspace: k},
	})
	switch {
	case err != nil || result.Status == kvpb.Status_STATUS_OK:
		return err
	case result.Status == kvpb.Status_STATUS_CONFLICT && m.Descriptor().Generation == generation:
		return conflict(shard, "%s", result.Detail)
	}
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "shard %s is changing: %s %s", shard, result.Status, result.Detail)
}

// proposeToKeyspace proposes a command in the entry format that keyspaces need.
func proposeToKeyspace(ctx context.Context, r *raftnode.Replica, c *kvpb.Command) (*kvpb.Result, error) {
	data, err := proto.Marshal(c)
	if err != nil {
		return nil, err
	}
	format := uint32(kv.EntryFormat3)
	if c.Sweep.GetPassNewest() {
		format = kv.EntryFormat5
	}
	answer, err := r.ProposeCommand(ctx, kv.EntryCommand{Data: data, Versions: uint32(max(1, len(c.Txns))), Format: format}, 0)
	if err != nil {
		return nil, err
	}
	result := &kvpb.Result{}
	return result, proto.Unmarshal(answer, result)
}

const (
	// graceGap is how long the sweeper may miss its rounds, and graceJump how far a shard's time may run
	// ahead between two of them, before holders of leases count as having been unable to renew.
	graceGap  = 5 * sweepEvery
	graceJump = time.Second
)

// leaseGrace finds out since when the holders of a shard's leases have been able to renew them: since
// this replica leads, without a pause of the process or a jump of the shard's time.
type leaseGrace struct {
	term    uint64
	at      time.Time // of the last round; monotonic
	ms      int64     // the shard's time then
	sinceMs int64
}

// note is called in each round in which the replica leads. It returns that time, by the shard's clock.
func (g *leaseGrace) note(term uint64, now time.Time, ms int64) int64 {
	passed := now.Sub(g.at)
	if term != g.term || passed > graceGap || ms-g.ms > (passed+graceJump).Milliseconds() {
		g.sinceMs = ms
	}
	g.term, g.at, g.ms = term, now, ms
	return g.sinceMs
}

// quotaWarned is the share of its quota, in percent, at which a keyspace is reported.
const quotaWarned = 90

// keyspaceProblem returns what is wrong with the size of a keyspace; nil if nothing is, or if the shard
// is no keyspace.
func keyspaceProblem(id kv.ServerID, k *kvpb.Keyspace, has *kvpb.KeyspaceStatus) *kv.Problem {
	if k == nil || k.Stage == kvpb.KeyspaceStage_STAGE_DROPPING {
		return nil
	}
	p := &kv.Problem{Severity: kv.SeverityWarning, Node: id.Node, Shard: id.Shard}
	switch history := has.RetainedBytes - has.LiveBytes; {
	case has.LiveBytes*100 >= k.QuotaBytes*quotaWarned:
		p.Code, p.Help = "keyspace-near-quota", "delete keys, or raise its quota: at the quota, writes that add data are refused"
		p.Summary = fmt.Sprintf("keyspace %s uses %d%% of its quota of %d bytes", k.Name, has.LiveBytes*100/k.QuotaBytes, k.QuotaBytes)
	case history > k.QuotaBytes:
		p.Code, p.Help = "keyspace-history-large", "shorten the history of the keyspace and of the cluster, or write less"
		p.Summary = fmt.Sprintf("keyspace %s keeps %d bytes of old values, which is more than its quota of %d bytes", k.Name, history, k.QuotaBytes)
	default:
		return nil
	}
	return p
}
