package server

import (
	"errors"
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Level returns the level that this node's requests may use. After a start, the meta shard's state
// is behind for a moment, and the stored level is not. A node never works together with one that
// knows only kv.Level1, so kv.Level2 is always safe.
func (n *Node) Level() kv.Level {
	return max(kv.Level2, n.identity.Level(), n.machine.State().Level())
}

// FoundedAtLevel1 reports whether the release of kv.Level1 founded the node's cluster.
func (n *Node) FoundedAtLevel1() bool { return n.identity.foundedAtLevel1.Load() }

// noteFirstLevel records the level of a data directory that a release of kv.Level1 wrote.
func (n *Node) noteFirstLevel() error {
	if n.identity.Level() != 0 {
		return nil
	}
	records, err := n.logs.Records()
	if err != nil || !slices.ContainsFunc(records, raftnode.StoredRecord.FirstLevel) {
		return err
	}
	return n.identity.raiseLevel(kv.Level1)
}

// learnLevel stores the level that the meta shard has. A node that has just joined finds out only
// here that its peers are of kv.Level1.
func (n *Node) learnLevel(level kv.Level) error {
	var err error
	if n.machine.State().FoundedAtLevel1() {
		err = n.identity.raiseLevel(kv.Level1) // a snapshot may have skipped it
	}
	if err == nil {
		err = n.identity.raiseLevel(level)
	}
	n.identity.refuseMixed()
	return errors.Join(err, n.useLevel())
}

// useLevel switches the node's files to the formats that its stored level allows.
func (n *Node) useLevel() error {
	if n.identity.Level() < kv.Level3 {
		return nil
	}
	return n.raftLog.UseSegments()
}

// admit returns an error for a member of the cluster that this node must not work with. A member
// that speaks peer protocol n knows the levels up to n+1. The release of kv.Level1 speaks the first
// protocol too, so the cluster's level decides whether the member runs that release.
func (id *Identity) admit(member peer.PeerInfo) error {
	if level := id.Level(); level > kv.Level(member.Protocol+1) {
		return fmt.Errorf("node %s runs a release that does not know the cluster's level, %d: start it with a newer release", member.ID, level)
	}
	if member.Protocol > peer.ProtocolFirst {
		return nil
	}
	id.older.Store(&member)
	return id.refuseMixed()
}

// refuseMixed ends the process if a node of kv.Level1 still runs.
func (id *Identity) refuseMixed() error {
	member := id.older.Load()
	if member == nil || id.Level() != kv.Level1 {
		return nil
	}
	err := fmt.Errorf("node %s at %s %w", member.ID, member.Advertise, errMixed)
	id.die(err)
	return err
}

var errMixed = errors.New("runs a release of level 1, which cannot share a cluster with this one: " +
	"stop all nodes, then start them with the new release")
