package raftnode

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

var testEnvelope = wire.Envelope{
	From: kv.ServerID{Node: 1, Shard: 2, Incarnation: 1},
	To:   kv.ServerID{Node: 1<<64 - 1, Shard: 2, Incarnation: 1 << 40},
}

func testMembers() []kv.Member {
	return []kv.Member{{ID: testEnvelope.From, Voter: true}, {ID: testEnvelope.To}}
}

func sampleAppend() *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{
		Term: 7, PrevLogEntry: 41, PrevLogTerm: 5, LeaderCommitIndex: 40,
		Entries: []*raft.Log{
			{Index: 42, Term: 6, Type: raft.LogNoop},
			{Index: 43, Term: 6, Type: raft.LogConfiguration, Data: EncodeMembers(testMembers())},
			{Index: 44, Term: 7, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1, 2)},
		},
	}
}

func TestAppendRoundTrip(t *testing.T) {
	heartbeat := &raft.AppendEntriesRequest{Term: 3, Entries: []*raft.Log{}}
	for _, want := range []*raft.AppendEntriesRequest{sampleAppend(), heartbeat} {
		in := wire.NewReader(adapter.EncodeAppend(testEnvelope, want))
		e := in.Envelope()
		got, err := adapter.DecodeAppend(in, e)
		if err != nil {
			t.Fatal(err)
		}
		if e != testEnvelope || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v %+v, want %+v", e, got, want)
		}
	}
}

func TestBadAppendsAreRefused(t *testing.T) {
	for name, change := range map[string]func(*raft.AppendEntriesRequest){
		"old type":           func(m *raft.AppendEntriesRequest) { m.Entries[0].Type = raft.LogAddPeerDeprecated },
		"unknown type":       func(m *raft.AppendEntriesRequest) { m.Entries[0].Type = 99 },
		"term above leader":  func(m *raft.AppendEntriesRequest) { m.Entries[2].Term = 8 },
		"term falls":         func(m *raft.AppendEntriesRequest) { m.Entries[1].Term = 5 },
		"bad configuration":  func(m *raft.AppendEntriesRequest) { m.Entries[1].Data = []byte{0xff, 0xff} },
		"no configuration":   func(m *raft.AppendEntriesRequest) { m.Entries[1].Data = nil },
		"index out of range": func(m *raft.AppendEntriesRequest) { m.PrevLogEntry = 1 << 63 },
		"too many": func(m *raft.AppendEntriesRequest) {
			for range adapter.EntriesPerMessageMax {
				m.Entries = append(m.Entries, &raft.Log{Term: 7})
			}
		},
	} {
		m := sampleAppend()
		change(m)
		in := wire.NewReader(adapter.EncodeAppend(testEnvelope, m))
		if _, err := adapter.DecodeAppend(in, in.Envelope()); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestConfigurations(t *testing.T) {
	members := testMembers()
	got, err := DecodeMembers(2, EncodeMembers(members))
	if err != nil || !reflect.DeepEqual(got, members) {
		t.Fatalf("got %v, %v", got, err)
	}
	bad := func(name string, data []byte) {
		if _, err := DecodeMembers(2, data); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	bad("empty", nil)
	bad("no servers", raft.EncodeConfiguration(raft.Configuration{}))
	bad("another shard", EncodeMembers([]kv.Member{{ID: kv.ServerID{Node: 1, Shard: 3, Incarnation: 1}, Voter: true}}))
	bad("no voter", EncodeMembers([]kv.Member{{ID: testEnvelope.From}}))
	bad("a node twice", EncodeMembers([]kv.Member{{ID: testEnvelope.From, Voter: true}, {ID: kv.ServerID{Node: 1, Shard: 2, Incarnation: 2}}}))
	bad("an id that is none", raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "x", Address: "x"}}}))
	bad("an address that is not the id", raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(testEnvelope.From.String()), Address: "1.2.3.4:5"}}}))
	whole := EncodeMembers(members)
	for i := range whole { // never a panic
		_, _ = DecodeMembers(2, whole[:i])
		flipped := bytes.Clone(whole)
		flipped[i] ^= 0x80
		_, _ = DecodeMembers(2, flipped)
	}
}

func TestSmallMessagesRoundTrip(t *testing.T) {
	b := wire.Ballot{Term: 9, LastIndex: 8, LastTerm: 7, Transfer: true}
	in := wire.NewReader(wire.EncodeBallot(testEnvelope, b))
	if e := in.Envelope(); e != testEnvelope {
		t.Fatal(e)
	}
	if got, err := in.Ballot(); err != nil || got != b {
		t.Fatal(got, err)
	}
	term, granted, err := wire.DecodeVote(wire.EncodeVote(5, true))
	if err != nil || term != 5 || !granted {
		t.Fatal(term, granted, err)
	}
	want := raft.AppendEntriesResponse{Term: 3, LastLog: 4, Success: true, NoRetryBackoff: true}
	var resp raft.AppendEntriesResponse
	if err := adapter.DecodeAppendResponse(adapter.EncodeAppendResponse(&want), &resp); err != nil || !reflect.DeepEqual(resp, want) {
		t.Fatal(resp, err)
	}
	c := chunk{term: 1, stream: 1<<64 - 1, index: 3, lastTerm: 4, offset: 5, last: true, sum: 0xdeadbeef, data: []byte("abc")}
	in = wire.NewReader(c.encode(testEnvelope))
	in.Envelope()
	if got, err := decodeChunk(in); err != nil || !reflect.DeepEqual(*got, c) {
		t.Fatal(got, err)
	}
	a := chunkAnswer{status: chunkStale, term: 4, offset: 9}
	if got, err := decodeChunkAnswer(a.encode()); err != nil || got != a {
		t.Fatal(got, err)
	}
	r := Record{ID: testEnvelope.From, Kind: InMemory, Members: testMembers(), Payload: []byte("p")}
	if got, err := decodeRecord(r.ID, r.encode()); err != nil || !reflect.DeepEqual(got, r) {
		t.Fatal(got, err)
	}
}

// messages returns a well-formed message of each kind for a replica.
func messages(e wire.Envelope) map[peer.Method][]byte {
	c := chunk{term: 9, stream: 1, index: 1 << 40, lastTerm: 1, data: []byte("x")}
	a := sampleAppend()
	a.PrevLogEntry, a.PrevLogTerm = 0, 0
	return map[peer.Method][]byte{
		peer.MethodAppendEntries: adapter.EncodeAppend(e, a),
		peer.MethodRequestVote:   wire.EncodeBallot(e, wire.Ballot{Term: 1, LastIndex: 1, LastTerm: 1}),
		peer.MethodPreVote:       wire.EncodeBallot(e, wire.Ballot{Term: 1, LastIndex: 1, LastTerm: 1}),
		peer.MethodTimeoutNow:    e.Append(nil),
		peer.MethodReadIndex:     append(e.Append(nil), 1),
		peer.MethodSnapshotChunk: c.encode(e),
		peer.MethodTerms:         {wire.Format, 1, 2, 1},
		wire.MethodBeats:         wire.AppendBeat([]byte{wire.Format}, wire.Beat{Envelope: e, Term: 1, Index: 1}),
		wire.MethodAppendPart:    wire.Part{Message: 1, Total: 4, Data: []byte("data")}.Encode(),
		peer.MethodClock:         {wire.Format},
	}
}

// Arbitrary messages from a peer cause no panic, and every request is answered once.
func TestMutilatedMessages(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		c.leader()
		stranger := c.net.Node(77)
		if err := stranger.Start(); err != nil {
			t.Fatal(err)
		}
		defer stranger.Close()
		rng := rand.New(rand.NewPCG(1, 2))
		answers, sent := make(chan error, 1), 0
		ask := func(to kv.NodeID, m peer.Method, req []byte) {
			sent++
			stranger.Send(to, m, req, time.Now().Add(time.Minute), func(_ []byte, err error) { answers <- err })
			<-answers
		}
		for target := range c.nodes {
			e := wire.Envelope{From: kv.ServerID{Node: 77, Shard: testShard, Incarnation: 1}, To: c.replica(target).id}
			for m, whole := range messages(e) {
				for i := range len(whole) + 1 {
					ask(target, m, bytes.Clone(whole[:i]))
				}
				for range 300 {
					bad := bytes.Clone(whole)
					for range 1 + rng.IntN(4) {
						bad[rng.IntN(len(bad))] = byte(rng.Uint32())
					}
					ask(target, m, bad)
				}
			}
		}
		// Some messages were well-formed but false, so the state proves nothing any more. The
		// nodes must still answer.
		for id := range c.nodes {
			ask(id, peer.MethodClock, []byte{wire.Format})
		}
		t.Logf("%d messages", sent)
	})
}

// A message that names another sender than its connection does is refused.
func TestForgedSender(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		stranger := c.net.Node(77)
		if err := stranger.Start(); err != nil {
			t.Fatal(err)
		}
		defer stranger.Close()
		e := wire.Envelope{From: c.replica(l.id.Node%3 + 1).id, To: l.id}
		for m, req := range messages(e) {
			if m == peer.MethodTerms || m == peer.MethodClock || m == wire.MethodBeats {
				continue // not from a replica
			}
			ctx, cancel := within(time.Second)
			if _, err := peer.Call(ctx, stranger, l.id.Node, m, req); kv.CodeOf(err) != kv.CodeInvalid {
				t.Errorf("method %d: %v", m, err)
			}
			cancel()
		}
	})
}

func FuzzDecode(f *testing.F) {
	for _, m := range messages(testEnvelope) {
		f.Add(m)
	}
	f.Add((&Record{ID: testEnvelope.From, Kind: Durable, Members: testMembers()}).encode())
	f.Fuzz(decodeEverything)
}

// decodeEverything decodes bytes as every kind of message.
func decodeEverything(t *testing.T, data []byte) {
	read := func() (*wire.Reader, wire.Envelope) {
		in := wire.NewReader(data)
		return in, in.Envelope()
	}
	in, e := read()
	if m, err := adapter.DecodeAppend(in, e); err == nil && !in.Failed {
		for _, entry := range m.Entries {
			if entry.Type == raft.LogConfiguration {
				_ = raft.DecodeConfiguration(entry.Data) // must not panic
			}
		}
	}
	in, _ = read()
	_, _ = in.Ballot()
	in, _ = read()
	_, _ = decodeChunk(in)
	_, _, _ = wire.DecodeVote(data)
	_, _ = decodeChunkAnswer(data)
	_ = adapter.DecodeAppendResponse(data, &raft.AppendEntriesResponse{})
	decodeProbes(data, make([]probeResult, 3))
	if r, err := decodeRecord(testEnvelope.From, data); err == nil {
		if again, err := decodeRecord(r.ID, r.encode()); err != nil || fmt.Sprint(again) != fmt.Sprint(r) {
			t.Fatalf("record changed: %v, %v, %v", r, again, err)
		}
	}
}

// noiseMessages is how many malformed messages are decoded; QUORATE_SOAK multiplies it.
const noiseMessages = 50_000

// Malformed messages cause no panic and leak nothing. Messages that decode can be passed to the
// library.
func TestNoiseInMessages(t *testing.T) {
	sound := [][]byte{(&Record{ID: testEnvelope.From, Kind: Durable, Members: testMembers()}).encode()}
	for _, m := range messages(testEnvelope) {
		sound = append(sound, m)
	}
	slices.SortFunc(sound, bytes.Compare) // the seed decides, not the map
	rnd := rand.New(rand.NewPCG(3, 7))
	for range sample.Size(t, noiseMessages) {
		data := bytes.Clone(sound[rnd.IntN(len(sound))])
		for range 1 + rnd.IntN(4) {
			i := rnd.IntN(len(data))
			switch rnd.IntN(4) {
			case 0:
				data[i] ^= byte(1 + rnd.IntN(255))
			case 1:
				data = data[:max(1, i)]
			case 2: // a number of ten bytes
				data = slices.Insert(data, i, bytes.Repeat([]byte{0xff}, 1+rnd.IntN(10))...)
			case 3:
				data = append(data, data[i:]...)
			}
		}
		decodeEverything(t, data)
	}
}
