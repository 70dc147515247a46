package plan

import (
	"cmp"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// recoverAfter is how long a replica must have been lost before its shard can be recovered without
// it. A restart takes less.
const recoverAfter = time.Minute

// remains is what is left of a shard.
type remains struct {
	shard    *shardView
	replicas []*metapb.RemainingReplica
	best     *metapb.ReplicaReport // with the longest log; nil = none is left
	node     uint64                // that has it
	voters   int
	lost     int // voters
	lately   int // of lost: for less than recoverAfter
}

// remainsOf judges the replicas of a shard that no leader serves.
func (v *clusterView) remainsOf(s *shardView) remains {
	out := remains{shard: s}
	for _, r := range s.record.Current.Replicas {
		report, health := v.in.replicaReport(kv.NodeID(r.Node), s.id), v.in.Health[kv.NodeID(r.Node)]
		found := &metapb.RemainingReplica{Node: r.Node, UntilMs: report.GetAppliedMs()}
		gone := v.in.Now.Sub(v.in.Unserved[s.id]) // how long a replica on a living node has been unusable, at most
		switch {
		case v.byID[r.Node] == nil:
			found.Lost, gone = true, recoverAfter // its node was removed
		case health.Liveness != Alive:
			found.Lost, gone = true, health.SilentFor
		case report.GetFailure() != "":
			found.Lost, gone = true, v.in.Now.Sub(health.FailedSince[s.id])
		case report.GetIncarnation() != r.Incarnation || report.GetAppliedIndex() == 0:
			found.Lost = true
		}
		out.replicas = append(out.replicas, found)
		voter := r.Role == kvpb.ReplicaRole_ROLE_VOTER
		if voter {
			out.voters++
		}
		if !found.Lost {
			if out.best == nil || newerLog(report, out.best) {
				out.best, out.node = report, r.Node
			}
			continue
		}
		found.UntilMs, found.LostMs = 0, v.in.Now.Add(-gone).UnixMilli()
		if voter {
			out.lost++
			if gone < recoverAfter {
				out.lately++
			}
		}
	}
	return out
}

// newerLog compares logs as Raft does before a vote.
func newerLog(a, b *metapb.ReplicaReport) bool {
	return cmp.Or(cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex)) > 0
}

// majorityLost reports whether a majority has been lost for so long that the shard can be recovered.
func (r *remains) majorityLost() bool { return r.voters-r.lost+r.lately <= r.voters/2 }

// Remains returns what is left of a shard that has lost its majority. It refuses if the shard may
// still go on by itself.
func Remains(in *Input, shard kv.ShardID) (*metapb.Remains, error) {
	refuse := func(code kv.Code, format string, args ...any) (*metapb.Remains, error) {
		return nil, kv.Errorf(code, kv.OutcomeNotApplied, "shard "+shard.String()+" "+format, args...)
	}
	v := newClusterView(in)
	s := v.shard(uint64(shard))
	_, unserved := in.Unserved[shard]
	if s == nil {
		if r := in.State.Retired(shard); r != nil {
			return refuse(kv.CodeNotFound, "does not exist any more: shard %d has its keys", r.Into)
		}
		return refuse(kv.CodeNotFound, "does not exist")
	}
	r := v.remainsOf(s)
	switch left := r.voters - r.lost; {
	case !unserved:
		return refuse(kv.CodeConflict, "has a leader and needs no recovery")
	case left > r.voters/2:
		return refuse(kv.CodeConflict, "has %d of its %d replicas and needs no recovery", left, r.voters)
	case !r.majorityLost():
		return refuse(kv.CodeConflict, "lost its majority less than %s ago: bring the nodes back, or try again later", recoverAfter)
	}
	return &metapb.Remains{Node: r.node, Replicas: r.replicas}, nil
}

// RecoverShard returns the command that recovers a shard from what is left of it, or with empty, the
// command that makes it anew without any keys because nothing is left.
func RecoverShard(in *Input, shard kv.ShardID, empty bool) (*metapb.Command, error) {
	left, err := Remains(in, shard)
	if err != nil {
		return nil, err
	}
	refuse := func(format string, args ...any) (*metapb.Command, error) {
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "shard "+shard.String()+format, args...)
	}
	node := left.Node
	switch begun := in.State.Recovery(shard); {
	case begun != nil && in.alive(kv.NodeID(begun.Node)):
		node, empty = begun.Node, begun.Empty // it may have made the new shard already
	case node != 0 && empty:
		return refuse(" has a replica left: recover it from that one, without empty")
	case node == 0 && !empty:
		return refuse(" has no replica left: it can only be recreated empty")
	case empty:
		v := newClusterView(in)
		target := v.pick(v.shard(uint64(shard)), nil)
		if target == nil {
			return refuse(": no node has room for a replica now")
		}
		node = target.node.Id
	}
	return &metapb.Command{Body: &metapb.Command_RecoverShard{RecoverShard: &metapb.RecoverShard{Shard: uint64(shard), Node: node, Empty: empty}}}, nil
}

// carryRecoveries asks the nodes to carry out the recoveries under way.
func (v *clusterView) carryRecoveries() {
	for _, r := range v.in.State.Recoveries() {
		if s := v.shard(r.Shard); s != nil && v.in.alive(kv.NodeID(r.Node)) {
			v.steps = append(v.steps, Step{Kind: StepRecover, Shard: s.id, From: kv.NodeID(r.Node), Recovery: r, Right: s.record.Current, Bytes: s.bytes,
				Text: "recover shard " + s.id.String() + " on node " + v.in.State.NodeName(r.Node)})
		}
	}
}
