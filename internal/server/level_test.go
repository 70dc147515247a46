package server

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

func TestOlderMembers(t *testing.T) {
	for _, tc := range []struct {
		stored, learned kv.Level
		refused, ends   bool
	}{
		{kv.Level1, kv.Level1, true, true},
		{0, kv.Level1, false, true}, // a new node has joined a cluster of level 1
		{0, kv.Level2, false, false},
		{kv.Level2, kv.Level2, false, false},
		{kv.Level3, kv.Level3, true, false},
	} {
		fs := vfs.NewMem()
		id, err := openIdentity(fs, "")
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{identity: id, machine: meta.NewMachine(), fatal: make(chan error, 1)}
		id.die = n.die
		if n.raftLog, err = raftlog.OpenShared(fs, "log", raftlog.Options{}); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(id.raiseLevel(tc.stored), id.admit(peer.PeerInfo{Protocol: peer.ProtocolFirst + 1})); err != nil {
			t.Fatal(err)
		}
		refused := id.admit(peer.PeerInfo{Protocol: peer.ProtocolFirst}) != nil
		if err := n.learnLevel(tc.learned); err != nil {
			t.Fatal(err)
		}
		if ends := len(n.fatal) > 0 && errors.Is(<-n.fatal, errMixed); refused != tc.refused || ends != tc.ends {
			t.Errorf("%+v: refused %t, ends %t", tc, refused, ends)
		}
		// An older release could not open segments.
		_, missing := fs.Stat("log/segment-000000000001.log")
		if segments := missing == nil; segments != (tc.learned >= kv.Level3) {
			t.Errorf("%+v: the log has segments: %t", tc, segments)
		}
		if err := n.raftLog.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A member's peer protocol shows which levels it knows.
func TestMembersMustKnowTheLevel(t *testing.T) {
	for level, oldest := range map[kv.Level]int{kv.Level2: 1, kv.Level3: 2, kv.Level4: 3, kv.Level5: 4} {
		id, err := openIdentity(vfs.NewMem(), "")
		if err = errors.Join(err, id.raiseLevel(level)); err != nil {
			t.Fatal(err)
		}
		for protocol := 1; protocol <= 4; protocol++ {
			if err := id.admit(peer.PeerInfo{Protocol: protocol}); (err == nil) != (protocol >= oldest) {
				t.Errorf("level %d, protocol %d: %v", level, protocol, err)
			}
		}
	}
}
