package plan

import (
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// dominantShare is the part of a full node's work from which load that cannot be divided is a problem.
const dominantShare = 0.6

// indivisibleLoad reports full nodes that more machines would not relieve, and corrects the advice for
// their overload. The texts name no key, because they reach callers that may not read it.
func (f *findings) indivisibleLoad() {
	for i := range f.shards {
		s := &f.shards[i]
		if s.leader == nil || s.leader.cpu.utilization() < fullShare {
			continue
		}
		p := f.indivisible(s)
		if p == nil {
			continue
		}
		for _, other := range f.list {
			if other.Code == "overloaded" && s.voterOn(other.Node) != nil {
				other.Help = fmt.Sprintf("slow that sender down or give its token a rate; more nodes cannot help: see %s", p.Code)
			}
		}
		if !slices.ContainsFunc(f.list, func(o *metapb.Problem) bool { return o.Code == p.Code && o.Shard == p.Shard }) {
			f.add(kv.SeverityWarning, p)
		}
	}
}

// indivisible returns the problem of a shard that causes most of its leader's work and cannot split, or nil.
func (f *findings) indivisible(s *shardView) *metapb.Problem {
	n := s.leader
	report := f.in.replicaReport(kv.NodeID(n.node.Id), s.id)
	share := float64(report.GetWork()) / n.cpu.reported
	problem := func(code, cause string, share float64, help string) *metapb.Problem {
		return &metapb.Problem{Code: code, Node: n.node.Id, Shard: uint64(s.id), Help: help, Command: "quorate hot",
			Summary: fmt.Sprintf("%s; %.0f %% of its work is for %s, so more nodes cannot help", n.describeUse(), 100*share, cause)}
	}
	if k := s.record.Current.Keyspace; k != nil && share >= dominantShare {
		return problem("keyspace-busy", fmt.Sprintf("keyspace %q, which never splits", k.Name), share,
			"divide its keys or programs among several keyspaces, or give its nodes more processors")
	}
	for _, b := range f.in.histogram(s) {
		switch part := share * float64(b.Share); {
		case part < dominantShare:
		case b.Ascending:
			return problem("ascending-keys", "ever higher keys in shard "+s.id.String(), part,
				"begin keys with a hash, a user or a device instead of a time or a counter, or write them in batches")
		case b.OneKey:
			help := "spread the writes over several keys, or combine them in the client"
			if report.Reads > report.Writes {
				help = "cache the value and watch the key, or allow stale reads"
			}
			return problem("hot-key", "one key of shard "+s.id.String(), part, help)
		}
	}
	return nil
}
