package memdata

import (
	"context"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Keyspaces returns none: the map counts no revisions.
func (a *Admin) Keyspaces(context.Context) []kv.KeyspaceInfo { return nil }

// SetKeyspace refuses.
func (a *Admin) SetKeyspace(context.Context, []byte, *kvpb.Keyspace) error {
	return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "this cluster cannot have keyspaces")
}

// DropKeyspace finds none.
func (a *Admin) DropKeyspace(_ context.Context, name string) (kv.Operation, error) {
	return kv.Operation{}, kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "no keyspace %q", name)
}
