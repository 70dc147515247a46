package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// This file applies changes of a shard's range;
// docs/internals/decisions/0011-splits-merges-and-moves.md explains the design. A change is
// refused with STATUS_CONFLICT, and has no effect, unless the shard is as the change expects
// it. A change that has already been applied is answered with STATUS_OK again and has no
// further effect:
//
//   SPLIT_PREPARE   never: a later one replaces an earlier one
//   SPLIT           the child is the last one that the shard split off
//   FREEZE          frozen for the same neighbour; Result.index is that of the first
//   UNFREEZE        not frozen
//   ABSORB          the right neighbour is the last one that was absorbed, at the same index
//   REFUSE_ABSORB   the generation is the last one that was refused
//
// An entry contains at most one change: further ones are refused.

// ShapeKind is the kind of a change of a shard's range.
type ShapeKind int

const (
	ShapePrepared ShapeKind = iota + 1 // a split was prepared
	ShapeSplit
	ShapeAbsorbed // the shard took over its right neighbour
	ShapeFrozen
)

// ShapeEvent describes what an entry did to a shard's range. Descriptors are shared: do not
// change them.
type ShapeEvent struct {
	Kind  ShapeKind
	Shard kv.ShardID
	Other kv.ShardID // ShapeSplit: the child; ShapeAbsorbed: the right neighbour; ShapeFrozen: the left one
	// Parent is what the shard is now, ShapeSplit and ShapeAbsorbed. Child is what was
	// split off.
	Parent, Child *kvpb.ShardDescriptor
	// Adopted: this node's store made the child's state. Else the node is none of the
	// child's, or has or had a replica of it already.
	Adopted bool
}

// shape is what a state remembers of changes of its range. It is replicated.
type shape struct {
	prepared prepared
	frozen   frozen
	// sibling is the shard that was split off last, nil before the first split and after it was
	// absorbed again. It is returned to callers that ask for keys that are not here.
	sibling        *kvpb.ShardDescriptor
	siblingEncoded []byte
	// absorbed is the right neighbour that was taken over last, absorbedAt its frozen
	// index; refused the generation whose ABSORB was refused last.
	absorbed   kv.ShardID
	absorbedAt uint64
	refused    uint64
}

// prepared is a split that is being prepared; none if index is zero.
type prepared struct {
	key   []byte
	index uint64
	right counters // change of the right half's counters since
}

// frozen describes a shard that is about to be absorbed; a zero index means that it is not.
// Last version, ceiling and time stay as they were at the entry, whatever follows.
type frozen struct {
	index         uint64
	into          kv.ShardID
	last, ceiling kv.Version
	nowMs         int64
}

// shapeRun collects what one run of apply does to ranges, beside the state.
type shapeRun struct {
	db *DB
	// right is the neighbour named by an ABSORB of this run, locked; nil if it is not open, or
	// if there is no such command.
	right *Replica

	seen     bool // the entry holds a change
	changed  bool // the state's shape was changed
	locked   bool // db.mu is held
	absorbed kv.ShardID
	events   []ShapeEvent
	gone     layout // what the state does not refer to any more
}

// errRightOpened: the right neighbour was opened while it was looked for. The run
// begins anew.
var errRightOpened = errors.New("store: the right neighbour was opened meanwhile")

func isShape(k kvpb.CommandKind) bool {
	return k >= kvpb.CommandKind_COMMAND_SPLIT_PREPARE && k <= kvpb.CommandKind_COMMAND_REFUSE_ABSORB || k == kvpb.CommandKind_COMMAND_KEYSPACE
}

// checkShape returns why a change can never be applied.
func checkShape(c *kvpb.Command, versions uint32) string {
	s := c.Shape
	switch {
	case s == nil:
		return "a change of a range needs arguments"
	case len(c.Txns) > 0 || c.Request != nil || c.Sweep != nil || c.Attempt != nil:
		return "a change of a range has no arguments of another kind of command"
	case versions < 1:
		return "a change of a range uses one version"
	}
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_KEYSPACE:
		if err := kv.CheckKeyspace(s.Keyspace); err != nil && s.Keyspace != nil {
			return kv.AsError(err).Detail
		}
	case kvpb.CommandKind_COMMAND_SPLIT_PREPARE:
		return checkKey(s.SplitKey)
	case kvpb.CommandKind_COMMAND_SPLIT:
		return checkSplit(s)
	case kvpb.CommandKind_COMMAND_FREEZE:
		if s.Into == 0 {
			return "a freeze needs the shard that is to absorb"
		}
	case kvpb.CommandKind_COMMAND_UNFREEZE, kvpb.CommandKind_COMMAND_ABSORB:
		if s.FrozenIndex == 0 {
			return "the index of the freeze is missing"
		}
		if c.Kind == kvpb.CommandKind_COMMAND_ABSORB && checkDescriptor(s.Other) != nil {
			return "what is to be absorbed is not described"
		}
	}
	return ""
}

func checkSplit(s *kvpb.ShapeChange) string {
	if bad := checkKey(s.SplitKey); bad != "" {
		return bad
	}
	switch {
	case s.Child.GetShard() == 0:
		return "a split needs the child's id"
	case len(s.Child.Replicas) == 0:
		return "a split needs the child's replicas"
	case len(s.ChildConfig) == 0:
		return "a split needs the child's configuration"
	case s.Right == nil || s.Right.Keys < 0 || s.Right.Bytes < 0:
		return "a split needs the figures of the right half"
	}
	nodes := map[uint64]bool{}
	for _, r := range s.Child.Replicas {
		if r.Node == 0 || r.Incarnation == 0 || nodes[r.Node] || r.Role != kvpb.ReplicaRole_ROLE_VOTER && r.Role != kvpb.ReplicaRole_ROLE_NONVOTER {
			return "a split needs complete replicas on different nodes"
		}
		nodes[r.Node] = true
	}
	return ""
}

func conflict(format string, args ...any) *kvpb.Result {
	return &kvpb.Result{Status: kvpb.Status_STATUS_CONFLICT, Detail: fmt.Sprintf(format, args...)}
}

// shapeApplier applies changes of the descriptor: splits, merges, and the stages of a keyspace.
type shapeApplier struct {
	*applyBatch
	records  *recordApplier
	requests *requestApplier
	locks    *lockApplier
	leases   *leaseApplier
}

// changeShape applies COMMAND_SPLIT_PREPARE to COMMAND_REFUSE_ABSORB, and COMMAND_KEYSPACE.
func (a *shapeApplier) changeShape(c *kvpb.Command, v kv.Version) (*kvpb.Result, error) {
	if a.shape.seen {
		return conflict("another change of the range is in the same entry"), nil
	}
	a.shape.seen = true
	ch := c.Shape
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_SPLIT_PREPARE, kvpb.CommandKind_COMMAND_FREEZE:
		if a.st.isKeyspace() { // K1. A SPLIT or an ABSORB that was begun earlier has an older generation
			return conflict("a keyspace neither splits nor merges"), nil
		}
	}
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_FREEZE:
		return a.freeze(ch), nil
	case kvpb.CommandKind_COMMAND_UNFREEZE:
		return a.unfreeze(ch), nil
	}
	if a.st.frozen.index != 0 {
		return conflict("the shard is frozen, to be absorbed by shard %d", a.st.frozen.into), nil
	}
	switch c.Kind {
	case kvpb.CommandKind_COMMAND_SPLIT_PREPARE:
		return a.prepareSplit(ch)
	case kvpb.CommandKind_COMMAND_SPLIT:
		return a.split(ch)
	case kvpb.CommandKind_COMMAND_KEYSPACE:
		return a.changeKeyspace(ch, v)
	case kvpb.CommandKind_COMMAND_ABSORB:
		return a.absorb(ch)
	default: // COMMAND_REFUSE_ABSORB; checkCommand refuses all others
		return a.refuseAbsorb(ch)
	}
}

// checkExpected returns why the shard is not as a change expects it, nil if it is.
func (a *shapeApplier) checkExpected(ch *kvpb.ShapeChange, config bool) *kvpb.Result {
	if g := a.st.desc.Generation; ch.Generation != g {
		return conflict("the shard is at generation %d, not %d", g, ch.Generation)
	}
	if at := a.st.applied.ConfigIndex; config && ch.ConfigIndex != at {
		return conflict("the shard's configuration is of index %d, not %d", at, ch.ConfigIndex)
	}
	return nil
}

// appliedResult answers a change that is in force.
func (a *shapeApplier) appliedResult() *kvpb.Result {
	return &kvpb.Result{Status: kvpb.Status_STATUS_OK, Index: a.st.applied.Index}
}

// reshaped notes that the shape changes now, to a descriptor unless it is nil.
func (a *shapeApplier) reshaped(d *kvpb.ShardDescriptor) error {
	a.shape.changed = true
	a.st.prepared = prepared{}
	a.locks.index = nil
	if d == nil {
		return nil
	}
	return a.st.describe(d)
}

func (a *shapeApplier) describeAs(change func(d *kvpb.ShardDescriptor)) *kvpb.ShardDescriptor {
	d := proto.Clone(a.st.desc).(*kvpb.ShardDescriptor)
	change(d)
	return d
}

func (a *shapeApplier) prepareSplit(ch *kvpb.ShapeChange) (*kvpb.Result, error) {
	if no := a.checkExpected(ch, false); no != nil {
		return no, nil
	}
	if no, err := a.splitsAt(ch.SplitKey); no != nil || err != nil {
		return no, err
	}
	a.shape.changed = true
	a.st.prepared = prepared{key: bytes.Clone(ch.SplitKey), index: a.st.applied.Index}
	a.shape.events = append(a.shape.events, ShapeEvent{Kind: ShapePrepared, Shard: a.st.shard()})
	return a.appliedResult(), nil
}

// splitsAt returns why the shard cannot split at a key. A range that is locked stays in one shard.
func (a *shapeApplier) splitsAt(key []byte) (*kvpb.Result, error) {
	if !a.st.owns(key) || bytes.Equal(key, a.st.desc.Start) {
		return conflict("the key is not inside the shard's range"), nil
	}
	lock, err := a.locks.lockAround(key, nil)
	if lock == nil {
		return nil, err
	}
	return lockedResult(lock), nil
}

// split moves the range from the key on to a child (protocols.md rule 9: a split writes both
// halves at once).
//
// No record is copied: the child's pieces refer to the parent's spaces. Neither are the keys counted
// here, which would stall the log. The leader counts the right half after SPLIT_PREPARE, while apply
// sums the changes to that half in st.prepared. Together they are the child's counters, and the parent
// keeps the rest. A request id belongs to no key, so both halves keep reading the old homes (S10).
func (a *shapeApplier) split(ch *kvpb.ShapeChange) (*kvpb.Result, error) {
	st := &a.st
	if st.sibling.GetShard() == ch.Child.Shard {
		return a.appliedResult(), nil
	}
	if no := a.checkExpected(ch, true); no != nil {
		return no, nil
	}
	if no, err := a.splitsAt(ch.SplitKey); no != nil || err != nil {
		return no, err
	}
	p := st.prepared
	if p.index == 0 || p.index != ch.PreparedIndex || !bytes.Equal(p.key, ch.SplitKey) {
		return conflict("the split that is prepared is of index %d at another key or index", p.index), nil
	}
	right := counters{keys: ch.Right.Keys + p.right.keys, bytes: ch.Right.Bytes + p.right.bytes}
	left := counters{keys: st.counters.keys - right.keys, bytes: st.counters.bytes - right.bytes}
	if min(right.keys, right.bytes, left.keys, left.bytes) < 0 {
		return conflict("the right half was counted wrong"), nil
	}
	if ch.Child.Shard == st.desc.Shard {
		return conflict("the child has the shard's own id"), nil
	}
	child, err := a.childOf(ch, right)
	if err != nil {
		return nil, err
	}
	if err := a.shrink(child, left); err != nil {
		return nil, err
	}
	adopted, err := a.adopt(child)
	if err != nil {
		return nil, err
	}
	a.shape.events = append(a.shape.events, ShapeEvent{
		Kind: ShapeSplit, Shard: st.shard(), Other: child.shard(), Parent: st.desc, Child: child.desc, Adopted: adopted,
	})
	return a.appliedResult(), nil
}

// childOf makes the state of a child, but for its homes.
func (a *shapeApplier) childOf(ch *kvpb.ShapeChange, right counters) (*state, error) {
	st := &a.st
	child := &state{applied: st.applied, floors: st.floors, counters: right, openTxns: st.openTxns, firstLevel: st.firstLevel}
	child.applied.Index, child.applied.Term, child.applied.ConfigIndex = kv.ChildStartIndex, kv.ChildStartTerm, kv.ChildStartIndex
	child.applied.Config = bytes.Clone(ch.ChildConfig)
	d := proto.Clone(ch.Child).(*kvpb.ShardDescriptor)
	d.Generation, d.Start, d.End = st.desc.Generation+1, bytes.Clone(ch.SplitKey), st.desc.End
	d.Keyspace = nil
	if err := child.describe(d); err != nil {
		return nil, err
	}
	_, child.pieces = st.splitAt(ch.SplitKey)
	child.bound()
	return child, a.recount(child)
}

// shrink removes the child's range from the shard. Both get new homes, and keep the old ones
// for reading.
func (a *shapeApplier) shrink(child *state, left counters) error {
	st := &a.st
	ownHome, childHome, err := a.shape.db.spaces.allocatePair()
	if err != nil {
		return err
	}
	var old []home
	for _, h := range st.homes {
		if h.count > 0 {
			old = append(old, h)
		} else {
			a.shape.gone.homes = append(a.shape.gone.homes, h)
		}
	}
	st.homes = append([]home{{space: ownHome}}, old...)
	child.homes = append([]home{{space: childHome}}, old...)
	st.pieces, _ = st.splitAt(child.desc.Start)
	st.bound()
	st.counters = left
	if err := a.recount(st); err != nil {
		return err
	}
	st.sibling, st.siblingEncoded = child.desc, child.descriptor
	return a.reshaped(a.describeAs(func(d *kvpb.ShardDescriptor) {
		d.End, d.Generation = child.desc.Start, d.Generation+1
	}))
}

// adopt makes the child a replica of this node if it should have one. If the node has or had
// that replica already, or if none of the child's replicas belongs to it, the data has no owner
// and is removed.
func (a *shapeApplier) adopt(child *state) (bool, error) {
	db := a.shape.db
	at := slices.IndexFunc(child.desc.Replicas, func(r *kvpb.ReplicaDescriptor) bool { return kv.NodeID(r.Node) == db.node })
	adopted := db.node != 0 && at >= 0
	if adopted && db.hosted != nil {
		adopted = !db.hosted(kv.ServerID{Node: db.node, Shard: child.shard(), Incarnation: child.desc.Replicas[at].Incarnation})
	}
	a.lockSpaces()
	key := stateKey(child.shard())
	if adopted {
		switch _, closer, err := a.eng.Get(key); {
		case err == nil:
			adopted = false
			if err := closer.Close(); err != nil {
				return false, err
			}
		case !errors.Is(err, engine.ErrNotFound):
			return false, err
		}
	}
	if adopted {
		a.batch.Set(key, sealedState(nil, key, child))
		db.shards[child.shard()] = true
		return true, nil
	}
	for i := range child.pieces {
		a.batch.DeleteRange(child.pieces[i].dataBounds())
	}
	a.shape.gone.pieces = append(a.shape.gone.pieces, child.pieces...)
	a.shape.gone.homes = append(a.shape.gone.homes, child.homes[0])
	return false, nil
}

// lockSpaces keeps others from changing what refers to which space, until the run
// has been committed.
func (a *shapeApplier) lockSpaces() {
	if !a.shape.locked {
		a.shape.db.mu.Lock()
		a.shape.locked = true
	}
}
