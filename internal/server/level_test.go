package server

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode/peer"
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
		id, err := openIdentity(vfs.NewMem(), "")
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{identity: id, machine: meta.NewMachine(), fatal: make(chan error, 1)}
		id.die = n.die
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
	}
}
