package auth

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// metaLog applies commands to a meta machine.
type metaLog struct {
	t     *testing.T
	m     *meta.Machine
	index uint64
}

func newMetaLog(t *testing.T) *metaLog {
	l := &metaLog{t: t, m: meta.NewMachine()}
	l.apply(&metapb.Command{Body: &metapb.Command_FoundCluster{FoundCluster: &metapb.FoundCluster{ClusterId: "c",
		Settings: &metapb.Settings{ReplicationFactor: 1, ExpectedNodes: 1}, Founder: &metapb.Node{Id: 1, Name: "n", PeerAddress: "n:1"}}}})
	return l
}

func (l *metaLog) apply(c *metapb.Command) *metapb.Result {
	l.t.Helper()
	l.index++
	c.Format = meta.CommandFormat
	data, err := proto.Marshal(c)
	if err != nil {
		l.t.Fatal(err)
	}
	results, err := l.m.Apply([]kv.Entry{{Index: l.index, Term: 1, Stamp: kv.Stamp{Term: 1, Version: kv.Version(l.index), Ceiling: 1 << 40, NowMs: 1000},
		Commands: []kv.EntryCommand{{Data: data, Versions: 1}}}})
	var out metapb.Result
	if err != nil || results[0].Rejected || proto.Unmarshal(results[0].Results[0], &out) != nil {
		l.t.Fatalf("%v, %+v", err, results)
	}
	return &out
}

// create does what Control.CreateToken does.
func (l *metaLog) create(_ context.Context, o kv.TokenOrder) (kv.Token, error) {
	token := &metapb.Token{Id: o.ID, Hash: o.Hash[:], Name: o.Name, Grants: []*metapb.Grant{{Role: metapb.TokenRole_TOKEN_ADMIN}}}
	r := l.apply(&metapb.Command{Body: &metapb.Command_CreateToken{CreateToken: &metapb.CreateToken{Token: token, TtlMs: o.TTLMs, Bootstrap: o.Bootstrap}}})
	if r.Error != nil {
		return kv.Token{}, kv.FromWire(r.Error)
	}
	return kv.Token{ID: o.ID}, nil
}

func (l *metaLog) revoke(id string) {
	l.apply(&metapb.Command{Body: &metapb.Command_RevokeToken{RevokeToken: &metapb.RevokeToken{Id: id}}})
}

func TestTokensFollowTheMetaShard(t *testing.T) {
	l := newMetaLog(t)
	var silence error
	now := time.Unix(1_700_000_000, 0)
	took := time.Duration(0) // of a request
	a := &Tokens{state: l.m.State, start: now, steady: func() time.Time { return now },
		catchUp: func(context.Context) error { now = now.Add(took); return silence }}
	refused := func() bool {
		_, err := a.Table()
		return kv.CodeOf(err) == kv.CodeUnavailable && kv.OutcomeOf(err) == kv.OutcomeNotApplied
	}
	if _, err := a.Table(); !refused() || !strings.Contains(err.Error(), "has just started") {
		t.Errorf("a node without a copy accepts tokens: %v", err)
	}
	if err := a.ask(t.Context()); err != nil {
		t.Fatal(err)
	}
	text, id, hash := access.Mint()
	other, otherID, otherHash := access.Mint()
	for _, o := range []kv.TokenOrder{{ID: id, Hash: hash}, {ID: otherID, Hash: otherHash}} {
		if _, err := l.create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	counts := func(text string) bool {
		t.Helper()
		table, err := a.Table()
		if err != nil {
			t.Fatal(err)
		}
		c, _ := table.Find(text, 0)
		return c != nil
	}
	if !counts(text) || !counts(other) {
		t.Fatal("a valid token was refused")
	}
	before, _ := a.Table()
	if again, _ := a.Table(); again != before {
		t.Error("compiled again without a change")
	}
	l.revoke(id)
	if counts(text) || !counts(other) {
		t.Error("a revoked token was accepted")
	}

	// The copy is as old as the last answered request, however long that took.
	took = 10 * time.Second
	if err := a.ask(t.Context()); err != nil {
		t.Fatal(err)
	}
	took, silence = 0, errors.New("no leader")
	now = now.Add(kv.AccessStaleAfter - 10*time.Second - time.Millisecond)
	if a.ask(t.Context()) == nil || !counts(other) {
		t.Error("refused too early")
	}
	now = now.Add(time.Millisecond)
	if _, err := a.Table(); !refused() || !strings.Contains(err.Error(), "has heard nothing") {
		t.Errorf("uses a copy that is too old: %v", err)
	}
	if c, _ := a.LastTable().Find(other, 0); c == nil {
		t.Error("the old copy lacks a token")
	}
	silence = nil
	if a.ask(t.Context()) != nil || !counts(other) {
		t.Error("refuses tokens although the copy is current again")
	}
}
