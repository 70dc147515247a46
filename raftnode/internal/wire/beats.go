package wire

import (
	"encoding/binary"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// MethodBeats carries the heartbeats of all sleeping shards that the sender leads. Nodes send it from
// kv.Level4 on. The response has Format and, for each beat, whether the follower has accepted it.
const MethodBeats peer.Method = 14

// BeatsMax bounds the beats in one message.
const BeatsMax = 4096

// Beat tells a follower that its leader still leads in Term, and that the log still ends at Index.
type Beat struct {
	Envelope
	Term, Index uint64
}

// AppendBeat appends a beat to a message that began with Format. The connection names the nodes.
func AppendBeat(out []byte, b Beat) []byte {
	for _, v := range [...]uint64{uint64(b.To.Shard), b.From.Incarnation, b.To.Incarnation, b.Term, b.Index} {
		out = binary.AppendUvarint(out, v)
	}
	return out
}

// Beat reads what AppendBeat wrote.
func (in *Reader) Beat(from, to kv.NodeID) Beat {
	shard := kv.ShardID(in.Uvarint())
	e := Envelope{
		From: kv.ServerID{Node: from, Shard: shard, Incarnation: in.Uvarint()},
		To:   kv.ServerID{Node: to, Shard: shard, Incarnation: in.Uvarint()},
	}
	return Beat{Envelope: e, Term: in.Uvarint(), Index: in.Uvarint()}
}
