package meta

import (
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

func TestLifeOfAKeyspace(t *testing.T) {
	s := emptyState()
	do := func(want kv.Code, c *metapb.Command) {
		t.Helper()
		next, result := s.command(c, 1)
		refusedAs(t, result, want)
		var err error
		if s, err = FromProto(next.toProto()); err != nil {
			t.Fatal(err)
		}
	}
	set := func(name, prefix string, stage kvpb.KeyspaceStage) *metapb.Command {
		return &metapb.Command{Body: &metapb.Command_SetKeyspace{SetKeyspace: &metapb.SetKeyspace{Prefix: []byte(prefix), Wanted: &kvpb.Keyspace{Name: name, Stage: stage, QuotaBytes: 1}}}}
	}
	settle := func(why string) *metapb.Command {
		part := s.Rule("a").Keyspace
		return &metapb.Command{Body: &metapb.Command_SettleKeyspace{SettleKeyspace: &metapb.SettleKeyspace{Wanted: part.Wanted, Operation: part.Operation, Error: why}}}
	}
	drop := &metapb.Command{Body: &metapb.Command_DropKeyspace{DropKeyspace: &metapb.DropKeyspace{Name: "a"}}}

	do(kv.CodeConflict, set("a", "a/", 0)) // the level is too low
	s.entryFormat = uint32(kv.Level3)
	do("", set("a", "a/", 0))
	do("", settle("it has keys"))
	do(kv.CodeNotFound, drop)

	do("", set("a", "a/", 0))
	do(kv.CodeConflict, drop)
	created := settle("")
	do("", created)
	do(kv.CodeConflict, set("a", "b/", 0))
	do(kv.CodeConflict, set("b", "a/b/", 0))
	do(kv.CodeConflict, set("a", "a/", kvpb.KeyspaceStage_STAGE_LOADING))
	if s.Rule("a").Keyspace.Lift {
		t.Error("the first keyspace does not begin at revision 1")
	}

	do("", drop)
	do(kv.CodeConflict, created)
	do(kv.CodeConflict, set("a", "a/", 0))
	do("", settle(""))
	if s.Rule("a") != nil || s.RunningOperations() != 0 {
		t.Errorf("left: %v, %v", s.Rules(), s.Operations())
	}
	do("", set("a", "a/", 0))
	if !s.Rule("a").Keyspace.Lift {
		t.Error("a name that is used again begins at revision 1")
	}

	large := set("b", "b/", 0)
	large.GetSetKeyspace().Wanted.QuotaBytes = kv.LargeQuotaBytesMax
	do(kv.CodeConflict, large)
	s.entryFormat = uint32(kv.Level4)
	do("", large)
	large.GetSetKeyspace().Wanted.QuotaBytes++
	do(kv.CodeInvalid, large)
}
