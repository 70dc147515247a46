package plan

import (
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	// StepKeyspace asks From, which leads Shard, to carry out Keyspace. If the shard refuses and there is
	// a Command, that is proposed with the reason.
	StepKeyspace StepKind = "set-keyspace"
	// StepSettleKeyspace proposes Command.
	StepSettleKeyspace StepKind = "settle-keyspace"
)

// planKeyspaces makes the shard of each keyspace what its record wants. It compares them in every
// round, so it also restores a keyspace whose shard was recovered without keys.
func (v *clusterView) planKeyspaces() {
	for _, r := range v.in.State.Rules() {
		part := r.Keyspace
		if part == nil {
			continue
		}
		d := v.in.State.ShardOf(r.Prefix)
		if d == nil {
			continue // it is still being split off
		}
		s := v.shard(d.Shard)
		if s == nil || v.in.State.Reshaping(s.id) != "" {
			continue
		}
		settle := &metapb.Command{Body: &metapb.Command_SettleKeyspace{
			SettleKeyspace: &metapb.SettleKeyspace{Wanted: part.Wanted, Operation: part.Operation}}}
		next, reached := nextKeyspace(part, d.Keyspace)
		switch {
		case reached && part.Operation != 0:
			v.steps = append(v.steps, Step{Kind: StepSettleKeyspace, Shard: s.id, Command: settle, Text: "finish the change of keyspace " + r.Name})
		case next != nil && s.leader != nil:
			step := Step{
				Kind: StepKeyspace, Shard: s.id, From: kv.NodeID(s.leader.node.Id), Text: "keyspace " + r.Name + ": " + kv.StageName(next.Stage),
				Keyspace: &metapb.ShardRequest{
					Action: metapb.ShardAction_SHARD_KEYSPACE, Shard: d.Shard, Generation: d.Generation, Keyspace: next,
				},
			}
			if !part.Created && d.Keyspace == nil {
				step.Command = settle
			}
			v.steps = append(v.steps, step)
		}
	}
}

// nextKeyspace returns what a shard that has one keyspace, or none, is to be given next. It returns
// nil if the shard has reached what is wanted, or gets there by itself.
func nextKeyspace(part *metapb.KeyspacePart, has *kvpb.Keyspace) (next *kvpb.Keyspace, reached bool) {
	switch wanted := part.Wanted; {
	case has == nil && wanted.Stage == kvpb.KeyspaceStage_STAGE_DROPPING:
		return nil, true
	case has.GetStage() == kvpb.KeyspaceStage_STAGE_DROPPING, has.GetRecovered(): // its sweeper empties or opens it
		return nil, false
	case proto.Equal(has, wanted):
		return nil, true
	case has == nil && (part.Lift || part.Created):
		// Clients may remember revisions. Opening lifts the revision above them.
		next = proto.CloneOf(wanted)
		next.Stage = kvpb.KeyspaceStage_STAGE_LOADING
		return next, false
	}
	return part.Wanted, false
}
