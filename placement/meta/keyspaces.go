package meta

import (
	"bytes"
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// The events of keyspaces.
const (
	EventKeyspaceSet     = "keyspace-set"
	EventKeyspaceDropped = "keyspace-dropped"
)

// ShardOf returns the descriptor of the shard whose range is exactly a prefix, nil if there is none.
func (s *State) ShardOf(prefix []byte) *kvpb.ShardDescriptor {
	if len(s.segments) == 0 {
		return nil
	}
	d := s.Shard(s.segments[s.segments.find(prefix)].shard).GetCurrent()
	if !bytes.Equal(d.GetStart(), prefix) || !bytes.Equal(d.GetEnd(), kv.PrefixEnd(prefix)) {
		return nil
	}
	return d
}

// IsKeyspace reports whether a shard is a keyspace, or has the range of one that is being created.
func (s *State) IsKeyspace(d *kvpb.ShardDescriptor) bool {
	r := s.RuleAt(d.GetStart())
	return d.GetKeyspace() != nil || r.GetKeyspace() != nil && s.ShardOf(r.Prefix) == d
}

// setKeyspace records what a keyspace is to be, and begins an operation that makes its shard so.
func (s *draft) setKeyspace(c *metapb.SetKeyspace, at int64) *metapb.Result {
	if c.GetWanted() == nil {
		return refuse(kv.CodeInvalid, "a keyspace without a name")
	}
	old := s.Rule(c.Wanted.Name)
	was := old.GetKeyspace()
	part := &metapb.KeyspacePart{
		Wanted: proto.CloneOf(c.Wanted), Created: was.GetCreated(),
		Lift: was.GetLift() || was == nil && s.keyspaceDropped, Operation: was.GetOperation(),
	}
	part.Wanted.Stage = cmp.Or(part.Wanted.Stage, was.GetWanted().GetStage(), kvpb.KeyspaceStage_STAGE_OPEN)
	r := &metapb.Rule{Name: c.Wanted.Name, Prefix: c.Prefix, Placement: old.GetPlacement(), Keyspace: part}
	if len(r.Prefix) == 0 {
		r.Prefix = old.GetPrefix()
	}
	if err := s.checkKeyspace(old, r); err != nil {
		return &metapb.Result{Error: kv.ToWire(err)}
	}
	if proto.Equal(old, r) {
		return s.noChange(&metapb.Result{Operation: s.Operation(part.Operation)})
	}
	return s.beginKeyspace(r, at)
}

// checkKeyspace returns an error unless r may replace old, which may be nil.
func (s *draft) checkKeyspace(old, r *metapb.Rule) error {
	no := func(code kv.Code, format string, args ...any) error {
		return kv.Errorf(code, kv.OutcomeNotApplied, format, args...)
	}
	count := 0
	for _, other := range s.rules.list {
		if other.Keyspace != nil {
			count++
		}
	}
	was, wanted := old.GetKeyspace().GetWanted(), r.Keyspace.Wanted
	switch {
	case len(r.Prefix) == 0 || len(r.Prefix) > kv.KeyBytesMax/2:
		return no(kv.CodeInvalid, "prefix: want 1 to %d bytes", kv.KeyBytesMax/2)
	case wanted.Stage != kvpb.KeyspaceStage_STAGE_OPEN && wanted.Stage != kvpb.KeyspaceStage_STAGE_LOADING:
		if was.GetStage() == wanted.Stage {
			return no(kv.CodeConflict, "keyspace %s is being dropped", r.Name)
		}
		return no(kv.CodeInvalid, "stage: want open or loading")
	case was.GetStage() == kvpb.KeyspaceStage_STAGE_DROPPING:
		return no(kv.CodeConflict, "keyspace %s is being dropped", r.Name)
	case was.GetStage() == kvpb.KeyspaceStage_STAGE_OPEN && wanted.Stage != was.Stage:
		return no(kv.CodeConflict, "keyspace %s is open, and only a new one can be loaded", r.Name)
	case old != nil && !bytes.Equal(old.Prefix, r.Prefix):
		return no(kv.CodeConflict, "%s has the prefix %q", RuleText(old), old.Prefix)
	case was == nil && count >= kv.KeyspacesMax:
		return no(kv.CodeConflict, "there are %d keyspaces, which is the limit", count)
	}
	if err := kv.CheckKeyspace(wanted); err != nil {
		return err
	}
	if err := s.AllowQuota(wanted.QuotaBytes); err != nil {
		return err
	}
	return s.checkRule(r)
}

// AllowQuota returns an error if the cluster's level is too low for a quota.
func (s *State) AllowQuota(bytes int64) error {
	if bytes > kv.QuotaBytesMax && s.Level() < kv.Level4 {
		return NeedsLevel("a quota above 8 GiB", kv.Level4)
	}
	return nil
}

// beginKeyspace stores a record that is not shared yet. An operation that is still running continues
// with it.
func (s *draft) beginKeyspace(r *metapb.Rule, at int64) *metapb.Result {
	op := s.Operation(r.Keyspace.Operation)
	if op == nil {
		if s.RunningOperations() >= operationsRunning {
			return refuse(kv.CodeOverloaded, "too many operations are under way")
		}
		op = s.begin(at, kv.OperationKeyspace, &metapb.Operation{Target: RuleText(r), Total: 1})
		r.Keyspace.Operation = op.Id
	}
	s.putRule(r)
	return &metapb.Result{Operation: op}
}

// dropKeyspace begins to delete a keyspace with all its keys.
func (s *draft) dropKeyspace(c *metapb.DropKeyspace, at int64) *metapb.Result {
	r := proto.CloneOf(s.Rule(c.GetName()))
	switch {
	case r.GetKeyspace() == nil:
		return refuse(kv.CodeNotFound, "no keyspace %.80q", c.GetName())
	case !r.Keyspace.Created: // an order to its shard may be on the way
		return refuse(kv.CodeConflict, "keyspace %s is still being created", r.Name)
	}
	r.Keyspace.Wanted.Stage = kvpb.KeyspaceStage_STAGE_DROPPING
	return s.beginKeyspace(r, at)
}

// settleKeyspace ends the operation of a keyspace: its shard is as wanted, or has refused to become
// one.
func (s *draft) settleKeyspace(c *metapb.SettleKeyspace, at int64) *metapb.Result {
	r := proto.CloneOf(s.Rule(c.GetWanted().GetName()))
	part := r.GetKeyspace()
	if part == nil || part.Operation != c.Operation || !proto.Equal(part.Wanted, c.Wanted) || c.Error != "" && part.Created {
		return refuse(kv.CodeConflict, "the keyspace has changed meanwhile")
	}
	switch {
	case c.Error != "":
		r.Keyspace = nil
		s.end(at, c.Operation, kv.OperationFailed, c.Error)
		s.putRule(r)
		return &metapb.Result{}
	case part.Wanted.Stage == kvpb.KeyspaceStage_STAGE_DROPPING:
		r.Keyspace, s.keyspaceDropped = nil, true
		s.event(at, EventKeyspaceDropped, 0, 0, fmt.Sprintf("keyspace %s was dropped", r.Name))
	default:
		part.Created, part.Operation = true, 0
		s.event(at, EventKeyspaceSet, 0, 0, fmt.Sprintf("keyspace %s is %s", r.Name, kv.StageName(part.Wanted.Stage)))
	}
	s.end(at, c.Operation, kv.OperationDone, "")
	s.putRule(r)
	return &metapb.Result{}
}
