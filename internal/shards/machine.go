package shards

import (
	"errors"
	"fmt"
	"io"

	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
)

// Machine is a data shard's state machine as raftnode wants it.
type Machine struct {
	*store.Replica
	Load *load.Meter // counts what it applies; optional
}

var _ raftnode.Repairable = Machine{}

// Image implements raftnode.StateMachine.
func (m Machine) Image() (raftnode.Image, error) { return m.Replica.Image() }

// Stage implements raftnode.StateMachine.
func (m Machine) Stage(r io.Reader) (raftnode.Staged, error) { return m.Replica.Stage(r) }

// Apply implements raftnode.StateMachine.
func (m Machine) Apply(entries []kv.Entry) ([]kv.EntryResult, error) {
	results, err := m.Replica.Apply(entries)
	if m.Load != nil {
		m.Load.Applied(m.Shard(), entries)
	}
	if errors.Is(err, store.ErrAbsorbed) {
		err = fmt.Errorf("%w: %w", raftnode.ErrGone, err)
	}
	return results, err
}

// sibling returns the shard that this one last split off, nil if none is known. The child of a
// split begins where its parent ends.
func (m Machine) sibling() *kvpb.ShardDescriptor {
	end := m.Descriptor().End
	if len(end) == 0 {
		return nil
	}
	return m.Read(&kvpb.ReadRequest{Gets: [][]byte{end}}).GetSibling()
}
